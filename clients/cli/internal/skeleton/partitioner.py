#!/usr/bin/env python3
"""A partitioner for Trunkline. Change the function partition, and the code above it for settings.

Then run trunkline plugin test and trunkline plugin install on this file. A plugin is one file:
modules beside it are not installed. The interpreter in the first line needs grpcio and protobuf.
"""

import dataclasses
import json
import logging
import os
import signal
import sys
import threading
import traceback
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn

NAME = "example"
VERSION = "1.0.0"

log = logging.getLogger(NAME)  # writes to the server's log


@dataclasses.dataclass(frozen=True)
class Config:
    """The keys of plugins.partitioner.NAME.config in the server's configuration, with defaults."""

    separator: str = ":"

    def __post_init__(self) -> None:
        if not self.separator:
            raise ValueError("separator is empty")


def with_settings(config: Config, settings: dict[str, str]) -> Config:
    """Return the configuration for a topic with the settings partitioner.NAME=VALUE.

    The result is kept, so this is the place to parse a table. An exception refuses the settings,
    and the user sees its text.
    """
    for name in settings:
        if name != "separator":
            raise ValueError(f"the setting {name} is unknown; there is only separator")
    return dataclasses.replace(config, separator=settings["separator"])


def check_topic(partitions: int, topic: str, config: Config) -> None:
    """Raise an exception to refuse a topic, for example because it has too few partitions."""


def partition(key: bytes, partitions: int, topic: str, config: Config) -> int:
    """Return the partition of a key, from 0 to partitions - 1. The empty key needs one too.

    The result may depend only on the arguments. So do not use hash(), which differs between
    processes. An exception refuses the publish.
    """
    prefix = key.partition(config.separator.encode())[0]
    return zlib.crc32(prefix) % partitions


# The rest of this file connects the function to the server. It needs no changes.

try:
    import grpc
    from google.protobuf import descriptor_pb2, message_factory
except ImportError as missing:
    sys.exit(
        f"{sys.executable} needs grpcio and protobuf ({missing}); install them with pip, "
        "or run apt install python3-grpcio python3-protobuf and begin the plugin with "
        "#!/usr/bin/python3"
    )

PROTOCOL_VERSION = 1
PARTITIONS_MAX = 2048
MESSAGE_BYTES_MAX = 32 << 20
CACHE_BYTES_MAX = 128 << 20  # above this size of the topics' settings, the oldest are forgotten
REASON_LENGTH_MAX = 500
SERVING = 1

# The messages of partitioner.proto, of gRPC's health service and of google.rpc. Fields are
# numbered from 1, and [] marks a repeated one.
MESSAGES = {
    "Empty": "",
    "DescribeResponse": "name:string version:string",
    "ConfigureRequest": "settings_id:string settings:[]bytes",
    "Setting": "name:string value:string",
    "PlanRequest": "topic:string partitions:int32 settings_id:string",
    "PlanResponse": "kind:string partitions:int32 settings_id:string",
    "AssignRequest": "id:uint64 topic:string partitions:int32 keys:bytes lengths:[]uint32 "
    "settings_id:string",
    "AssignResponse": "id:uint64 partitions:[]uint32 error:string late:bool settings_id:string",
    "HealthCheckResponse": "status:int32",
    "Status": "code:int32 message:string details:[]bytes",
    "Any": "type_url:string value:bytes",
    "ErrorInfo": "reason:string domain:string",
}


def message_classes() -> dict[str, Any]:
    """Build the classes at the start, because generated code fits only some protobuf versions."""
    file = descriptor_pb2.FileDescriptorProto(name="trunkline-plugin.proto", syntax="proto3")
    for name, fields in MESSAGES.items():
        message = file.message_type.add(name=name)
        for number, text in enumerate(fields.split(), 1):
            field_name, kind = text.split(":")
            field = message.field.add(name=field_name, number=number)
            field.type = getattr(field, "TYPE_" + kind.lstrip("[]").upper())
            field.label = field.LABEL_REPEATED if "[]" in kind else field.LABEL_OPTIONAL
    return message_factory.GetMessages([file])


pb = message_classes()


class Service:
    """Answers the calls of the server."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.configured: dict[str, tuple[Config, int]] = {}  # with their sizes, by settings_id
        self.configured_bytes = 0
        self.configuring = threading.Lock()
        self.ended = threading.Event()

    def describe(self, request: Any, context: grpc.ServicerContext) -> Any:
        return pb["DescribeResponse"](name=NAME, version=VERSION)

    def configure(self, request: Any, context: grpc.ServicerContext) -> Any:
        settings = {s.name: s.value for s in map(pb["Setting"].FromString, request.settings)}
        with self.configuring:
            if request.settings_id in self.configured:
                return pb["Empty"]()
            try:
                config = with_settings(self.config, settings)
            except Exception as error:
                refuse(context, error)
            size = request.ByteSize() + 1024
            self.configured_bytes += size
            while self.configured_bytes > CACHE_BYTES_MAX:
                self.configured_bytes -= self.configured.pop(next(iter(self.configured)))[1]
            self.configured[request.settings_id] = config, size
        return pb["Empty"]()

    def config_for(self, request: Any) -> Config | None:
        """Return None if the settings are unknown. A response without their id asks for them."""
        if not request.settings_id:
            return self.config
        return self.configured.get(request.settings_id, (None, 0))[0]

    def plan(self, request: Any, context: grpc.ServicerContext) -> Any:
        count, config = request.partitions, self.config_for(request)
        if config is None:
            return pb["PlanResponse"]()
        try:
            if not 1 <= count <= PARTITIONS_MAX:
                raise ValueError(f"{count} partitions are not between 1 and {PARTITIONS_MAX}")
            check_topic(count, request.topic, config)
        except Exception as error:
            refuse(context, error)
        return pb["PlanResponse"](kind="called", partitions=count, settings_id=request.settings_id)

    def assign(self, requests: Iterator[Any], context: grpc.ServicerContext) -> Iterator[Any]:
        for request in requests:
            yield self.answer(request)

    def answer(self, request: Any) -> Any:
        config = self.config_for(request)
        if config is None:
            return pb["AssignResponse"](id=request.id)
        keys, count, topic = request.keys, request.partitions, request.topic
        results, start = [], 0
        for length in request.lengths:
            key = keys[start : start + length]
            start += length
            try:
                result = partition(key, count, topic, config)
            except (Exception, SystemExit) as error:
                return failure(request, key, f"raised {explain(error)}")
            if not isinstance(result, int) or not 0 <= result < count:
                return failure(request, key, f"returned {result!r}, not an int in range({count})")
            results.append(int(result))  # protobuf refuses a bool
        return response(request, partitions=results)

    def check(self, request: Any, context: grpc.ServicerContext) -> Any:
        identity = {"kind": "partitioner", "name": NAME, "version": VERSION}
        context.send_initial_metadata(tuple((f"trunkline-{k}", v) for k, v in identity.items()))
        return pb["HealthCheckResponse"](status=SERVING)

    def shutdown(self, request: Any, context: grpc.ServicerContext) -> Any:
        self.ended.set()
        return pb["Empty"]()

    def handlers(self) -> list[grpc.GenericRpcHandler]:
        unary, stream = grpc.unary_unary_rpc_method_handler, grpc.stream_stream_rpc_method_handler
        empty = pb["Empty"].FromString
        services: dict[str, dict[str, Any]] = {
            "trunkline.partitioner.v1.Partitioner": {
                "Describe": unary(self.describe, empty, encode),
                "Configure": unary(self.configure, pb["ConfigureRequest"].FromString, encode),
                "Plan": unary(self.plan, pb["PlanRequest"].FromString, encode),
                "Assign": stream(self.assign, pb["AssignRequest"].FromString, encode),
            },
            "grpc.health.v1.Health": {"Check": unary(self.check, empty, encode)},
            "plugin.GRPCController": {"Shutdown": unary(self.shutdown, empty, encode)},
        }
        return [grpc.method_handlers_generic_handler(*service) for service in services.items()]


def encode(message: Any) -> bytes:
    return bytes(message.SerializeToString())


def refuse(context: grpc.ServicerContext, error: Exception) -> NoReturn:
    """End a call with the status that the server reports as a permanent error."""
    code = grpc.StatusCode.FAILED_PRECONDITION
    text = (str(error) if type(error) is ValueError else explain(error))[:REASON_LENGTH_MAX]
    info = encode(pb["ErrorInfo"](reason="REFUSED", domain="trunkline.partitioner"))
    detail = pb["Any"](type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info)
    status = pb["Status"](code=code.value[0], message=text, details=[encode(detail)])
    context.set_trailing_metadata((("grpc-status-details-bin", encode(status)),))
    context.abort(code, text)


def response(request: Any, **outcome: Any) -> Any:
    return pb["AssignResponse"](id=request.id, settings_id=request.settings_id, **outcome)


def failure(request: Any, key: bytes, what: str) -> Any:
    text = f"partition() for the key {key[:40]!r} {what}"
    log.error("%s", text)
    return response(request, error=text)


def explain(error: BaseException) -> str:
    """Describe an exception in one line, with the last place in this file that it has passed."""
    frames = traceback.extract_tb(error.__traceback__)
    lines = [frame.lineno for frame in frames if frame.filename == frames[0].filename]
    text = f"{type(error).__name__} in line {lines[-1]}: {error}"
    return text.encode(errors="replace").decode()  # protobuf refuses invalid UTF-8


class LogFormatter(logging.Formatter):
    """Writes the JSON lines from which the server reads level and message."""

    def format(self, record: logging.LogRecord) -> str:
        level = {"WARNING": "WARN", "CRITICAL": "ERROR"}.get(record.levelname, record.levelname)
        return json.dumps({"level": level, "msg": super().format(record)})


def read_config() -> Config:
    given = json.loads(os.environ.get("TRUNKLINE_PLUGIN_CONFIG") or "{}")
    if not isinstance(given, dict):
        raise ValueError("it is not a JSON object")
    types: dict[str, Any] = {field.name: field.type for field in dataclasses.fields(Config)}
    for name, value in given.items():
        if name not in types:
            raise ValueError(f"unknown key {name}; the keys are: {', '.join(types) or 'none'}")
        if types[name] in (str, int, bool) and type(value) is not types[name]:
            raise ValueError(f"{name} must be of type {types[name].__name__}")
    return Config(**given)


def main() -> None:
    if os.environ.get("TRUNKLINE_PLUGIN") != "trunkline-plugin-1":
        sys.exit("this is a Trunkline plugin, run by trunkline-server; try trunkline plugin test")
    parent = os.getppid()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a terminal's Ctrl-C is for the server
    handshake, sys.stdout = sys.stdout, sys.stderr  # print() writes to the server's log
    handler = logging.StreamHandler()
    handler.setFormatter(LogFormatter())
    logging.basicConfig(level=logging.INFO, handlers=[handler], force=True)
    log.setLevel(logging.DEBUG)  # the server's log.level decides
    try:
        service = Service(read_config())
    except (ValueError, TypeError) as error:
        sys.exit(f"plugin configuration: {error}")

    server = grpc.server(
        ThreadPoolExecutor(max_workers=16),  # the stream of Assign keeps one thread
        handlers=service.handlers(),
        options=[("grpc.max_receive_message_length", MESSAGE_BYTES_MAX)],
    )
    path = os.path.join(os.environ["PLUGIN_UNIX_SOCKET_DIR"], f"plugin{os.getpid()}")
    server.add_insecure_port("unix:" + path.replace("%", "%25"))
    server.start()
    print(f"1|{PROTOCOL_VERSION}|unix|{path}|grpc|", file=handshake, flush=True)

    while not service.ended.wait(1) and os.getppid() == parent:
        pass
    os._exit(0)  # a normal exit would wait for calls in progress, and a reload waits for the exit


if __name__ == "__main__":
    main()
