"""Extends Connector/Python where it hides detail: column metadata, parameter types and zero dates."""

import re
import struct
from typing import NamedTuple

from mysql.connector import utils
from mysql.connector.constants import FieldFlag, FieldType
from mysql.connector.errors import get_exception
from mysql.connector.protocol import MySQLProtocol

# MySQL reports type 243 for a parameter in a CTE that the statement does not use.
TYPE_NAMES = {number: name for name, (number, _) in FieldType.desc.items()} | {243: "INVALID"}
INTEGER_BYTES = {"TINY": 1, "SHORT": 2, "YEAR": 2, "INT24": 4, "LONG": 4, "LONGLONG": 8}


class Column(NamedTuple):
    database: str
    table: str
    original_table: str
    label: str
    original_name: str
    charset: int
    length: int
    type: str
    flags: int
    scale: int


def counted(data):
    return bytes(utils.lc_int(len(data))) + data


def encode_parameter(kind, text):
    """Returns the type code and the bytes of the parameter `?{kind text}`."""
    match kind:
        case "null":
            return FieldType.NULL, b""
        case "int":
            return FieldType.LONGLONG, struct.pack("<q", int(text))
        case "uint":
            return FieldType.LONGLONG | 0x8000, struct.pack("<Q", int(text))
        case "double":
            return FieldType.DOUBLE, struct.pack("<d", float(text))
        case "decimal":
            return FieldType.NEWDECIMAL, counted(text.encode())
        case "text":
            return FieldType.VAR_STRING, counted(text.encode())
        case "blob":
            return FieldType.BLOB, counted(bytes.fromhex(text))
    whole, _, fraction = text.partition(".")
    parts, micros = [int(part) for part in re.findall(r"\d+", whole)], int(fraction.ljust(6, "0"))
    match kind:
        case "date":
            return FieldType.DATE, counted(struct.pack("<HBB", *parts))
        case "datetime":
            return FieldType.DATETIME, counted(struct.pack("<H5BI", *parts, micros))
        case "time":
            fields = text.startswith("-"), *divmod(parts[0], 24), *parts[1:], micros
            return FieldType.TIME, counted(struct.pack("<BI3BI", *fields))
    raise ValueError(f"unknown parameter type {kind}")


def decode_value(column, packet):
    """Returns the rest of a binary row and the text of its next value."""
    if size := INTEGER_BYTES.get(column.type):
        signed = not column.flags & FieldFlag.UNSIGNED
        return packet[size:], b"%d" % int.from_bytes(packet[:size], "little", signed=signed)
    if layout := {"FLOAT": "<f", "DOUBLE": "<d"}.get(column.type):
        (number,) = struct.unpack_from(layout, packet)
        return packet[struct.calcsize(layout) :], repr(number).removesuffix(".0").encode()
    packet, value = utils.read_lc_string(packet)
    if column.type == "TIME":
        negative, days, hours, minutes, seconds, micros = struct.unpack("<BI3BI", value.ljust(12, b"\0"))
        value = b"-" * negative + b"%02d:%02d:%02d" % (days * 24 + hours, minutes, seconds)
    elif column.type in ("DATE", "DATETIME", "TIMESTAMP"):
        *parts, micros = struct.unpack("<H5BI", value.ljust(11, b"\0"))
        value = (b"%04d-%02d-%02d %02d:%02d:%02d" % tuple(parts))[: 10 if column.type == "DATE" else None]
    else:
        return packet, value
    return packet, value + (b".%06d" % micros if micros else b"")


def decode_row(columns, packet):
    size = (len(columns) + 9) // 8
    nulls, packet, row = int.from_bytes(packet[:size], "little") >> 2, packet[size:], []
    for index, column in enumerate(columns):
        packet, value = (packet, None) if nulls >> index & 1 else decode_value(column, packet)
        row.append(value)
    return row


class Protocol(MySQLProtocol):
    # With query attributes, COM_STMT_EXECUTE has a parameter count and an empty name after each type.
    attributes = False

    @staticmethod
    def parse_column(packet, encoding="utf-8"):
        packet, names = packet[4:], []
        for _ in range(6):
            packet, name = utils.read_lc_string(packet)
            names.append(name.decode(encoding, "backslashreplace"))
        charset, length, code, flags, scale = struct.unpack("<xHIBHBxx", packet)
        return Column(*names[1:], charset, length, TYPE_NAMES[code], flags, scale)

    def make_stmt_execute(self, statement_id, data=(), *_args, **_kwargs):
        packet = struct.pack("<IBI", statement_id, 0, 1)
        if not data:
            return packet
        codes, values = zip(*(encode_parameter(*parameter) for parameter in data), strict=True)
        nulls = sum(1 << index for index, code in enumerate(codes) if code == FieldType.NULL)
        if self.attributes:
            packet += utils.lc_int(len(data))
        types = [struct.pack("<Hx" if self.attributes else "<H", code) for code in codes]
        return b"".join([packet, nulls.to_bytes((len(data) + 7) // 8, "little"), b"\1", *types, *values])

    def read_binary_result(self, sock, columns, *_args):
        # The driver's own loop does not expect an error among the rows.
        rows = []
        while (packet := sock.recv())[4] == 0:
            rows.append(decode_row(columns, packet[5:]))
        if packet[4] == 0xFF:
            raise get_exception(packet)
        return rows, self.parse_eof(packet)
