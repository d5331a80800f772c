"""Prints the OpenAPI document with the names of one table, so that generated requests get past the name lookups."""

import json
from pathlib import Path

COLUMNS = ["id", "price", "stock", "added"]

document = json.loads(Path("apinode/server/src/http/openapi.json").read_text())
schemas = document["components"]["schemas"]
schemas["TableName"]["enum"] = ["shop.items"]
schemas["ColumnName"]["enum"] = COLUMNS
schemas["Row"].update(properties=dict.fromkeys(COLUMNS, schemas["Value"]), additionalProperties=False)
schemas["Scan"]["properties"]["index"]["properties"]["name"]["enum"] = ["price"]
schemas["Sql"]["properties"]["sql"]["enum"] = ["SELECT ?", "SELECT ? + ?", "SELECT * FROM shop.items", "DO 1 / 0"]
# With the real limits of these nested arrays, Schemathesis itself can use more than 20 GB of memory.
for array in schemas["Operations"]["properties"]["operations"], schemas["Columns"], schemas["Conditions"]:
    array["maxItems"] = 16
schemas["Sql"]["properties"]["params"]["maxItems"] = 16
print(json.dumps(document))
