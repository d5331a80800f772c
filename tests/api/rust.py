"""Describes the public Rust API, given rustdoc's JSON for each crate.

An item is described once, under one of its paths, and every other path is a `use` fact. Re-exports are followed across crates,
so an item can move as long as its released paths still lead to it.
"""

import json
import re
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

FORMAT_VERSION = 57
# The libraries that only tests and examples use.
UNRELEASED = {"bank", *(f"twofold_{name}" for name in ("cluster_tests", "docgen", "fuzz", "model", "ports", "sim"))}
STANDARD_CRATES = {"alloc", "core", "std"}
# Stable programs cannot name the first two. The others follow from any private field.
IGNORED_TRAITS = {"Freeze", "StructuralPartialEq", "RefUnwindSafe", "UnsafeUnpin", "UnwindSafe"}


@dataclass(frozen=True)
class Item:
    crate: str
    id: int


def variant(value):
    """Splits one of rustdoc's enum values into its tag and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts):
    return f"<{', '.join(parts)}>" if parts else ""


def names_in(facts):
    """The paths under which these facts describe or mention items."""
    return {path for fact in facts for path in re.findall(r"twofold_\w+(?:::\w+)*", re.sub(r"^use \S+", "", fact))}


class Api:
    def __init__(self, directory: Path):
        files = [file for file in sorted(directory.glob("twofold_*.json")) if file.stem not in UNRELEASED]
        self.crates = {file.stem: json.loads(file.read_bytes()) for file in files}
        self.definitions, self.paths, self.names = {}, defaultdict(set), {}
        for name, crate in self.crates.items():
            if crate["format_version"] != FORMAT_VERSION:
                print(
                    f"note: {__file__} was written for rustdoc format {FORMAT_VERSION}, not {crate['format_version']}"
                )
            for id, summary in crate["paths"].items():
                if summary["crate_id"] == 0 and id in crate["index"]:
                    self.definitions[(*summary["path"], summary["kind"])] = Item(name, int(id))
        for name, crate in self.crates.items():
            self.visit(Item(name, crate["root"]), name, ())

    def get(self, item):
        return self.crates[item.crate]["index"][str(item.id)]

    def resolve(self, crate, id):
        """The item that an ID of this crate means, or the name of one that is foreign or private."""
        entry, summary = self.crates[crate]["index"].get(str(id)), self.crates[crate]["paths"].get(str(id))
        if entry and entry["crate_id"] == 0:
            return Item(crate, id)
        if not summary:
            return None
        path = summary["path"]
        # Libraries move their definitions between private modules.
        short = path[-1] if path[0] in STANDARD_CRATES or path[0] in self.crates else f"{path[0]}::{path[-1]}"
        return self.definitions.get((*path, summary["kind"]), short)

    def members(self, parent):
        """Yields the name and the item of everything that a module or an enum exports."""
        _, content = variant(self.get(parent)["inner"])
        for id in content.get("items") or content.get("variants", ()):
            member = self.get(Item(parent.crate, id))
            if not (use := member["inner"].get("use")):
                yield member["name"], Item(parent.crate, id)
            elif not use["is_glob"]:
                yield use["name"], self.resolve(parent.crate, use["id"]) or use["source"]
            elif isinstance(source := self.resolve(parent.crate, use["id"]), Item):
                yield from self.members(source)

    def visit(self, item, path, parents):
        if isinstance(item, Item) and "module" in self.get(item)["inner"]:
            if item not in parents:
                for name, member in self.members(item):
                    if not (
                        isinstance(member, Item) and self.get(member)["inner"].get("module", {}).get("is_stripped")
                    ):
                        self.visit(member, f"{path}::{name}", (*parents, item))
        else:
            self.paths[item].add(path)

    def facts(self, preferred=frozenset()):
        """Returns the facts. Each item has one of the preferred names, if it can."""
        for item, paths in self.paths.items():
            home = f"{item.crate}::" if isinstance(item, Item) else ""
            rank = {(path not in preferred, not path.startswith(home), path.count(":"), path) for path in paths}
            self.names[item] = min(rank)[-1] if home else item
        facts = set()
        for item, name in self.names.items():
            facts |= {f"use {path} = {name}" for path in self.paths[item] - {name}}
            if isinstance(item, Item):
                facts |= set(Description(self, item).facts())
        return facts


class Description:
    """The facts about one item."""

    def __init__(self, api, item):
        self.api, self.crate, self.name, self.item = api, item.crate, api.names[item], api.get(item)
        self.self_type = "Self"

    def get(self, id):
        return self.api.get(Item(self.crate, id))

    def facts(self):
        kind, content = variant(self.item["inner"])
        if kind in ("struct", "enum"):
            head = f"{kind} {self.name}{self.generics(content['generics'])}"
            yield head
            yield from self.variants(content) if kind == "enum" else self.fields(self.name, self.item)
            for id in content["impls"]:
                yield from self.implementation(self.get(id)["inner"]["impl"])
        elif kind == "trait":
            yield from self.trait(content)
        else:
            yield from self.member(self.name, self.item)

    def member(self, name, item, context=""):
        kind, content = variant(item["inner"])
        if kind == "function":
            header = "".join(f"{word} " for word in ("async", "unsafe") if content["header"][f"is_{word}"])
            yield f"{header}fn {name}{self.generics(content['generics'])}{self.signature(content['sig'])}{context}"
            if content["header"]["is_const"]:
                yield f"const fn {name}"
        elif kind in ("constant", "assoc_const", "static"):
            yield f"const {name}: {self.type(content['type'])}{context}"
        elif kind in ("type_alias", "assoc_type"):
            value = f" = {self.type(content['type'])}" if content["type"] else f": {self.bounds(content['bounds'])}"
            yield f"type {name}{self.generics(content['generics'])}{value}{context}"
        else:
            yield f"{kind} {name}"

    def fields(self, name, item):
        """A struct or a variant that a literal can construct must not gain fields."""
        shape, content = variant(variant(item["inner"])[1]["kind"])
        ids = content if shape == "tuple" else content["fields"] if content else []
        fields = [self.get(id) for id in ids if id is not None]
        for field in fields:
            yield f"field {name}.{field['name']}: {self.type(field['inner']['struct_field'])}"
        has_private = None in ids or (isinstance(content, dict) and content["has_stripped_fields"])
        if not has_private and "non_exhaustive" not in item["attrs"]:
            listed = ", ".join(sorted(field["name"] for field in fields))
            form = f"({listed})" if shape == "tuple" else f" {{ {listed} }}" if content else ""
            yield f"literal {name}{form}"

    def variants(self, enum):
        """An enum that a match can cover must not gain variants. Their order decides casts and comparisons."""
        variants = [self.get(id) for id in enum["variants"]]
        for each in variants:
            name, number = f"{self.name}::{each['name']}", each["inner"]["variant"]["discriminant"]
            if number or "non_exhaustive" in each["attrs"]:
                yield f"variant {name}" + (f" = {number['value']}" if number else "")
            yield from self.fields(name, each)
        if not enum["has_stripped_variants"] and "non_exhaustive" not in self.item["attrs"]:
            yield f"exhaustive {self.name} {{ {', '.join(each['name'] for each in variants)} }}"

    def trait(self, trait):
        """A trait must not gain items that an implementation has to provide."""
        members, required = [self.get(id) for id in trait["items"]], []
        for member in members:
            yield from self.member(f"{self.name}::{member['name']}", member)
            kind, content = variant(member["inner"])
            if not content[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                required.append(member["name"])
        bounds = f": {self.bounds(trait['bounds'])}" if trait["bounds"] else ""
        yield f"trait {self.name}{self.generics(trait['generics'])}{bounds} {{ {', '.join(sorted(required))} }}"
        if trait["is_dyn_compatible"]:
            yield f"dyn {self.name}"
        for id in trait["implementations"]:
            yield from self.implementation(self.get(id)["inner"]["impl"])

    def implementation(self, impl):
        if impl["blanket_impl"] or impl["is_negative"]:
            return
        self.self_type = self.type(impl["for"])
        generics, members = self.generics(impl["generics"]), [self.get(id) for id in impl["items"]]
        if not impl["trait"]:
            context = f" in impl{generics} {self.self_type}" if generics or "<" in self.self_type else ""
            for member in members:
                yield from self.member(f"{self.name}::{member['name']}", member, context)
        elif (trait := self.path(impl["trait"])) not in IGNORED_TRAITS:
            types = [(member["name"], member["inner"].get("assoc_type")) for member in members]
            types = "".join(f", {name} = {self.type(content['type'])}" for name, content in types if content)
            yield f"impl{generics} {self.self_type}: {trait}{types}"
        self.self_type = "Self"

    def signature(self, signature):
        inputs = ["self: " * (name == "self") + self.type(type) for name, type in signature["inputs"]]
        text = ", ".join(inputs)
        for reference in ("&mut ", "&", ""):
            text = re.sub(rf"^self: {re.escape(reference + self.self_type)}(?=,|$)", f"{reference}self", text)
        return f"({text})" + (f" -> {self.type(signature['output'])}" if signature["output"] else "")

    def generics(self, generics):
        """Lifetimes are left out here and elsewhere, except `'static`."""
        parts = []
        for parameter in generics["params"]:
            kind, content = variant(parameter["kind"])
            if kind == "const":
                parts.append(f"const {parameter['name']}")
            elif kind == "type" and not content["is_synthetic"]:
                bounds = self.bounds(content["bounds"])
                parts.append(parameter["name"] + (f": {bounds}" if bounds else ""))
        for kind, content in map(variant, generics["where_predicates"]):
            if kind == "bound_predicate":
                parts.append(f"where {self.type(content['type'])}: {self.bounds(content['bounds'])}")
        return angled(parts)

    def bounds(self, bounds):
        parts = []
        for kind, content in map(variant, bounds):
            if kind == "trait_bound":
                parts.append("?" * (content["modifier"] == "maybe") + self.path(content["trait"]))
            elif content == "'static":
                parts.append(content)
        return " + ".join(sorted(parts))

    def path(self, path):
        item = self.api.resolve(self.crate, path["id"]) or path["path"].split("::")[-1]
        name = self.api.names.get(item) or (item if isinstance(item, str) else self.api.get(item)["name"])
        return name + self.arguments(path["args"])

    def arguments(self, arguments):
        kind, content = variant(arguments or "none")
        if kind == "parenthesized":
            return self.signature({**content, "inputs": [("", type) for type in content["inputs"]]})
        if kind != "angle_bracketed":
            return ""
        parts = []
        for tag, value in map(variant, content["args"]):
            if tag == "type":
                parts.append(self.type(value))
            elif tag == "const" or value == "'static":
                parts.append(value["value"] or value["expr"] if tag == "const" else value)
        for constraint in content["constraints"]:
            tag, value = variant(constraint["binding"])
            text = f" = {self.type(value['type'])}" if tag == "equality" else f": {self.bounds(value)}"
            parts.append(constraint["name"] + text)
        return angled(parts)

    def type(self, type):
        kind, content = variant(type)
        match kind:
            case "resolved_path":
                return self.path(content)
            case "generic" | "primitive":
                return self.self_type if content == "Self" else content
            case "borrowed_ref":
                lifetime = "'static " * (content["lifetime"] == "'static")
                return f"&{lifetime}{'mut ' * content['is_mutable']}{self.type(content['type'])}"
            case "raw_pointer":
                return f"*{'mut' if content['is_mutable'] else 'const'} {self.type(content['type'])}"
            case "tuple":
                return f"({', '.join(map(self.type, content))})"
            case "slice":
                return f"[{self.type(content)}]"
            case "array":
                return f"[{self.type(content['type'])}; {content['len']}]"
            case "impl_trait":
                return f"impl {self.bounds(content)}"
            case "dyn_trait":
                return "dyn " + " + ".join(sorted(self.path(each["trait"]) for each in content["traits"]))
            case "function_pointer":
                return "fn" + self.signature(content["sig"])
            case "qualified_path":
                return f"{self.type(content['self_type'])}::{content['name']}"
        raise ValueError(f"unknown kind of type: {kind}")
