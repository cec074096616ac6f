"""Checks the calls in a transcript of the fake, and its answers, against the models of botocore: models.py FILE"""

import functools
import json
import re
import sys
from pathlib import Path
from xml.etree import ElementTree

import botocore.session
from botocore.serialize import create_serializer
from botocore.validate import validate_parameters

service_model = functools.cache(botocore.session.get_session().get_service_model)


def from_form(shape, form, path, is_ec2):
    if shape.type_name == "structure":
        found = {}
        for name, member in shape.members.items():
            key = f"{path}.{member.serialization.get('name', name)}".lstrip(".")
            if any(one == key or one.startswith(key + ".") for one in form):
                found[name] = from_form(member, form, key, is_ec2)
        return found
    if shape.type_name == "list":
        return [from_form(shape.member, form, path + (".1" if is_ec2 else ".member.1"), is_ec2)]
    return form[path] if shape.type_name == "string" else json.loads(form[path])


def check_limits(shape, value):
    """botocore itself checks only types and lower limits."""
    limits = shape.metadata
    assert (value if isinstance(value, int) else len(value)) <= limits.get("max", sys.maxsize), (shape, value)
    assert value in limits.get("enum", [value]), (shape, value)
    if "pattern" in limits:
        # Python knows no pairs of surrogates.
        pattern = limits["pattern"].replace(r"\uD800\uDC00-\uDBFF\uDFFF", "")
        assert re.fullmatch(pattern, value), (shape, value)


def modelled(shape, path=""):
    if shape.type_name == "structure":
        for name, member in shape.members.items():
            yield from modelled(member, f"{path}/{member.serialization.get('name', name)}")
    elif shape.type_name == "list":
        yield from modelled(shape.member, f"{path}/{shape.member.serialization.get('name', 'member')}")
    else:
        yield path


def leaves(element, path=""):
    for child in element:
        yield from leaves(child, f"{path}/{child.tag}") if len(child) else [f"{path}/{child.tag}"]


def check(action, target, input, answer):
    service, name = action.split(":")
    model = service_model({"elasticloadbalancing": "elbv2"}.get(service, service))
    operation = model.operation_model(name)
    values = input if target else from_form(operation.input_shape, input, "", service == "ec2")
    request = create_serializer(model.protocol).serialize_to_request(values, operation)
    for member, value in values.items():
        check_limits(operation.input_shape.members[member], value)
    if target:
        assert request["headers"]["X-Amz-Target"] == target
        if answer:
            validate_parameters(json.loads(answer), operation.output_shape)
        return
    assert {key: str(value) for key, value in request["body"].items()} == input, (request["body"], input)
    for leaf in leaves(ElementTree.fromstring(answer or "<None/>")):
        assert any(path.endswith(leaf) for path in modelled(operation.output_shape, f"/{name}Result")), (action, leaf)


calls = [json.loads(line) for line in Path(sys.argv[1]).read_text().splitlines()]
for call in calls:
    check(**call)
print("as botocore's models say:", *sorted({call["action"] for call in calls}))
