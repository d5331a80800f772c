"""Describes the gRPC services, the HTTP API, the command lines and the settings, each as a set of facts."""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet

PROGRAMS = ("twofold", "twofold-mgmnode", "twofold-datanode", "twofold-apinode", "twofold-bench")
PROSE = {"description", "summary", "title", "example", "examples"}


def grpc(source: Path):
    directory = source / "proto/grpc"
    with tempfile.NamedTemporaryFile() as output:
        files = sorted(file.name for file in directory.glob("*.proto"))
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"--descriptor_set_out={output.name}"]
        subprocess.run([*protoc, *files], cwd=directory, check=True)
        descriptors = FileDescriptorSet.FromString(output.read())
    for file in descriptors.file:
        yield from grpc_types(file.package, file.message_type, file.enum_type)
        for service in file.service:
            for method in service.method:
                request = "stream " * method.client_streaming + method.input_type[1:]
                response = "stream " * method.server_streaming + method.output_type[1:]
                yield f"rpc {file.package}.{service.name}.{method.name}({request}) returns ({response})"


def grpc_types(scope, messages, enums):
    for enum in enums:
        yield from (f"value {scope}.{enum.name}.{value.name} = {value.number}" for value in enum.value)
    for message in messages:
        name = f"{scope}.{message.name}"
        yield f"message {name}"
        for field in message.field:
            type = field.type_name[1:] or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
            label = "repeated " * (field.label == field.LABEL_REPEATED)
            oneof = f" in {message.oneof_decl[field.oneof_index].name}" if field.HasField("oneof_index") else ""
            yield f"field {name}.{field.name} = {field.number}: {label}{type}{oneof}"
        yield from grpc_types(name, message.nested_type, message.enum_type)


def openapi(source: Path):
    document = json.loads((source / "apinode/server/src/http/openapi.json").read_bytes())
    shared = document["components"]["parameters"]
    for route, item in document["paths"].items():
        for method, operation in item.items():
            if isinstance(operation, dict):
                listed = item.get("parameters", []) + operation.get("parameters", [])
                parameters = [shared[each["$ref"].split("/")[-1]] if "$ref" in each else each for each in listed]
                yield f"{method} {route} requires {sorted(each['name'] for each in parameters if each.get('required'))}"
    yield from leaves(document, "")


def leaves(value, path):
    """The order of a list does not matter, and it may grow unless it names required properties."""
    if isinstance(value, dict) and value:
        if "properties" in value and not path.endswith(".properties"):
            yield f"{path[1:]} requires {sorted(value.get('required', []))}"
        for key, member in value.items():
            if key not in PROSE or path.endswith(".properties"):
                yield from leaves(member, f"{path}.{key}")
    elif isinstance(value, list) and value:
        for member in value:
            yield from leaves(member, f"{path}[]")
    else:
        yield f"{path[1:]} = {json.dumps(value)}"


def output_of(programs: Path, command):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("TWOFOLD_")}
    return subprocess.check_output([programs / command[0], *command[1:]], env=environment, text=True)


def flags(programs: Path):
    for program in PROGRAMS:
        yield from command_flags(programs, [program])


def command_flags(programs, command):
    name, heading = " ".join(command), ""
    for line in re.sub(r"\n {10,}", " ", output_of(programs, [*command, "-h"])).splitlines():
        if line.startswith("Usage:"):
            required = re.findall(r"--[\w-]+(?: <\S+>)?|(?<!\[)<\S+>", line)
            yield f"{name} requires {[word.split()[0] if word[0] == '-' else 'argument' for word in required]}"
        elif not line.startswith(" "):
            heading = line
        elif heading == "Commands:":
            if line.split()[0] != "help":
                yield from command_flags(programs, [*command, line.split()[0]])
        elif option := re.match(r" +(?:(-\w), )?(--[\w-]+|[<\[]\S+)( <| \[<|\[=)?", line):
            short, long, has_value = option.groups()
            if long == "--help":
                continue
            subject = f"{name} {long}"
            yield subject + " VALUE" * bool(has_value)
            yield from [f"{subject} short: {short}"] * bool(short)
            for kind, values in re.findall(r"\[(env|default|possible values|aliases): ([^\]]*)\]", line):
                yield from (f"{subject} {kind}: {value}" for value in values.split(", "))


def settings(programs: Path):
    section = ""
    for line in output_of(programs, ["twofold", "config", "explain"]).splitlines():
        if line.startswith("["):
            section = line
        elif setting := re.match(r'(\w+) +("[^"]*"|no default|\d+ \+ index|\S+)', line):
            yield f"{section} {setting[1]} = {setting[2]}"
