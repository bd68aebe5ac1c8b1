"""Reads the OpenAPI description that a release serves."""

from collections.abc import Iterator
from typing import Any

Schema = dict[str, Any]


class ApiDescription:
    def __init__(self, document: Schema) -> None:
        self.document = document

    def resolve(self, part: Schema) -> Schema:
        while "$ref" in part:
            names, part = part["$ref"].split("/")[1:], self.document
            for name in names:
                part = part[name]
        return part

    def routes(self) -> Iterator[str]:
        for path, item in self.document["paths"].items():
            yield from (f"{method.upper()} {path}" for method in item if method != "parameters")

    def operation(self, route: str) -> Schema:
        method, path = route.split()
        return self.document["paths"][path][method.lower()]

    def parameters(self, route: str) -> list[Schema]:
        found = map(self.resolve, self.operation(route).get("parameters", []))
        return [parameter for parameter in found if parameter["in"] != "path"]

    def body(self, route: str) -> Schema:
        """The schema of a JSON request body, or an empty one."""
        content = self.resolve(self.operation(route).get("requestBody", {})).get("content", {})
        return self.resolve(content.get("application/json", {}).get("schema", {}))

    def writable(self, schema: Schema) -> dict[str, Schema]:
        fields = {name: self.resolve(part) for name, part in schema.get("properties", {}).items()}
        return {name: part for name, part in fields.items() if not part.get("readOnly")}
