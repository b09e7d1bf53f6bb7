#!/usr/bin/env python3
"""An object store for Trunkline. Change the class Store, and Config for its settings.

Then run trunkline plugin test and trunkline plugin install on this file. A plugin is one file:
modules beside it are not installed. The interpreter in the first line needs grpcio and protobuf.
"""

import contextlib
import dataclasses
import fcntl
import hashlib
import json
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, BinaryIO

NAME = "example"
VERSION = "1.0.0"

log = logging.getLogger(NAME)  # writes to the server's log


@dataclasses.dataclass(frozen=True)
class Config:
    """The keys of plugins.objects.NAME.config in the server's configuration, with defaults."""

    # All brokers need the same one, so the default suits only a single server.
    folder: str = os.path.join(os.environ.get("TRUNKLINE_PLUGIN_DATA", ""), "objects-" + NAME)


@dataclasses.dataclass(frozen=True)
class Info:
    key: str
    size: int  # of the whole object
    version: str  # differs for different content
    modified_unix_nanos: int


class Missing(Exception):
    """The key has no object."""


class Conflict(Exception):
    """The condition of a write does not hold."""


class Full(Exception):
    """There is no space for a write, and nothing has changed."""


class Denied(Exception):
    """The credentials, permissions or bucket are wrong, and nothing has changed."""


class Store:
    """Has a file for each object, which begins with the MD5 sum. Its name is the key with + for /.

    Many threads and processes use the same objects. plugins/AUTHORING.md has the rules.
    """

    SUM_BYTES = 16
    UPLOAD = ".upload"

    def __init__(self, config: Config) -> None:
        """Do not wait for a remote backend here."""
        self.folder = config.folder
        os.makedirs(self.folder, exist_ok=True)

    def put(self, key: str, body: Iterator[bytes], md5: bytes, expected: "str | None") -> str:
        """Store a whole object durably or not at all, and return its version.

        expected is the version that it must replace, "" if it must be new, or else None.
        After its last part, body raises an exception if the size or the sum is wrong.
        """
        with self._change():
            current = ""
            with contextlib.suppress(Missing), self.get(key, 0, 1) as (info, _):
                current = info.version
            if expected not in (None, current):
                raise Conflict(key)
            with open(self._path(self.UPLOAD), "wb") as file:
                file.write(md5)
                file.writelines(body)
                file.flush()
                os.fsync(file)
            os.rename(file.name, self._path(key))
        return md5.hex()

    @contextlib.contextmanager
    def get(self, key: str, offset: int, length: int) -> Iterator[tuple[Info, BinaryIO]]:
        """Open an object at an offset. At most length bytes are read, or all if it is -1."""
        try:
            descriptor = os.open(self._path(key), os.O_RDONLY)
        except FileNotFoundError:
            raise Missing(key) from None
        with open(descriptor, "rb") as file:
            stat = os.fstat(descriptor)
            version = file.read(self.SUM_BYTES).hex()
            file.seek(offset, os.SEEK_CUR)
            yield Info(key, stat.st_size - self.SUM_BYTES, version, stat.st_mtime_ns), file

    def page(self, prefix: str, after: str, limit: int) -> list[Info]:
        """Return the first objects after a key, in the order of their keys."""
        found: list[Info] = []
        for key in sorted(name.replace("+", "/") for name in os.listdir(self.folder)):
            if key != self.UPLOAD and key > after and key.startswith(prefix) and len(found) < limit:
                with contextlib.suppress(Missing), self.get(key, 0, 1) as (info, _):
                    found.append(info)
        return found

    def delete(self, key: str) -> None:
        with self._change(), contextlib.suppress(FileNotFoundError):
            os.remove(self._path(key))

    def _path(self, key: str) -> str:
        return os.path.join(self.folder, key.replace("/", "+"))

    @contextlib.contextmanager
    def _change(self) -> Iterator[None]:
        """Allow one change at a time, also between processes, and make it durable."""
        folder = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX)
            yield
            os.fsync(folder)
        finally:
            os.close(folder)


# The rest of this file connects the store to the server. It needs no changes.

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
CALLS_MAX = 128
PART_BYTES = 256 << 10
MESSAGE_BYTES_MAX = 32 << 20
SERVING = 1

# The messages of objects.proto, of gRPC's health service and of google.rpc. Fields are
# numbered from 1, and [] marks a repeated one. A nested message is declared as bytes.
MESSAGES = {
    "Empty": "",
    "Transfer": "socket:string token:bytes",
    "Info": "key:string size:int64 version:string modified_unix_nanos:int64",
    "PutRequest": "key:string transfer:bytes size:int64 md5:bytes if_absent:bool if_version:string",
    "PutResponse": "version:string",
    "GetRequest": "key:string transfer:bytes offset:int64 length:int64",
    "ListRequest": "prefix:string after:string limit:int32",
    "ListResponse": "objects:[]bytes",
    "DeleteRequest": "key:string",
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
        self.store = Store(config)
        self.calls = threading.Semaphore(CALLS_MAX)
        self.ended = threading.Event()

    @contextlib.contextmanager
    def call(self, context: grpc.ServicerContext) -> Iterator[None]:
        """Translate errors, and keep threads free for heartbeats while the backend hangs."""
        if not self.calls.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many calls are in progress")
        try:
            yield
        except (Missing, Conflict, Full, Denied) as error:
            code = grpc.StatusCode.FAILED_PRECONDITION
            reason = type(error).__name__.upper()
            info = encode(pb["ErrorInfo"](reason=reason, domain="trunkline.objects"))
            detail = pb["Any"](type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info)
            status = pb["Status"](code=code.value[0], message=str(error), details=[encode(detail)])
            context.set_trailing_metadata((("grpc-status-details-bin", encode(status)),))
            context.abort(code, str(error))
        except Exception as error:
            context.abort(grpc.StatusCode.INTERNAL, f"{type(error).__name__}: {error}")
        finally:
            self.calls.release()

    def put(self, request: Any, context: grpc.ServicerContext) -> Any:
        expected = "" if request.if_absent else request.if_version or None
        with self.call(context), connect(request) as connection, connection.makefile("rb") as file:
            body = checked(parts(file, request.size), request.md5)
            version = self.store.put(request.key, body, request.md5, expected)
            return pb["PutResponse"](version=version)

    def get(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        offset, length = request.offset, request.length
        with self.call(context), self.store.get(request.key, offset, length) as (info, file):
            rest = info.size - offset
            with connect(request) as connection:
                yield pb["Info"](**vars(info))
                for part in parts(file, rest if length < 0 else min(rest, length)):
                    connection.sendall(part)

    def page(self, request: Any, context: grpc.ServicerContext) -> Any:
        with self.call(context):
            found = self.store.page(request.prefix, request.after, request.limit)
            return pb["ListResponse"](objects=[encode(pb["Info"](**vars(info))) for info in found])

    def delete(self, request: Any, context: grpc.ServicerContext) -> Any:
        with self.call(context):
            self.store.delete(request.key)
            return pb["Empty"]()

    def check(self, request: Any, context: grpc.ServicerContext) -> Any:
        identity = {"kind": "objects", "name": NAME, "version": VERSION}
        context.send_initial_metadata(tuple((f"trunkline-{k}", v) for k, v in identity.items()))
        return pb["HealthCheckResponse"](status=SERVING)

    def shutdown(self, request: Any, context: grpc.ServicerContext) -> Any:
        self.ended.set()
        return pb["Empty"]()

    def handlers(self) -> list[grpc.GenericRpcHandler]:
        unary, stream = grpc.unary_unary_rpc_method_handler, grpc.unary_stream_rpc_method_handler
        empty = pb["Empty"].FromString
        services: dict[str, dict[str, Any]] = {
            "trunkline.objects.v1.Objects": {
                "Put": unary(self.put, pb["PutRequest"].FromString, encode),
                "Get": stream(self.get, pb["GetRequest"].FromString, encode),
                "List": unary(self.page, pb["ListRequest"].FromString, encode),
                "Delete": unary(self.delete, pb["DeleteRequest"].FromString, encode),
            },
            "grpc.health.v1.Health": {"Check": unary(self.check, empty, encode)},
            "plugin.GRPCController": {"Shutdown": unary(self.shutdown, empty, encode)},
        }
        return [grpc.method_handlers_generic_handler(*service) for service in services.items()]


def encode(message: Any) -> bytes:
    return bytes(message.SerializeToString())


@contextlib.contextmanager
def connect(request: Any) -> Iterator[socket.socket]:
    """Open the connection for the body of a request."""
    transfer = pb["Transfer"].FromString(request.transfer)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(transfer.socket)
        connection.sendall(transfer.token)
        yield connection


def parts(file: BinaryIO, size: int) -> Iterator[bytes]:
    while size > 0:
        part = file.read(min(size, PART_BYTES))
        if not part:
            raise EOFError("the body ends early")
        size -= len(part)
        yield part


def checked(body: Iterator[bytes], md5: bytes) -> Iterator[bytes]:
    digest = hashlib.md5(usedforsecurity=False)
    for part in body:
        digest.update(part)
        yield part
    if digest.digest() != md5:
        raise ValueError("the body has another MD5 sum")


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
        ThreadPoolExecutor(max_workers=CALLS_MAX + 8),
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
