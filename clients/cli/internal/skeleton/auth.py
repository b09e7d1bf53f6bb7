#!/usr/bin/env python3
"""An auth plugin for Trunkline. Change the function authenticate, and Config for its settings.

Then run trunkline plugin test and trunkline plugin install on this file. A plugin is one file:
modules beside it are not installed. The interpreter in the first line needs grpcio and protobuf.
"""

import dataclasses
import hashlib
import json
import logging
import os
import re
import signal
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from typing import Any

NAME = "example"
VERSION = "1.0.0"
ISSUER = f"plugin://{NAME}"  # the identities of users are bound to it, so it must not change

log = logging.getLogger(NAME)  # writes to the server's log; never log a secret


@dataclasses.dataclass(frozen=True)
class Config:
    """The keys of plugins.auth.NAME.config in the server's configuration, with defaults."""

    # The subject and groups of each API key, by its SHA-256 hash. Use long and random keys.
    keys: dict[str, Any] = dataclasses.field(default_factory=dict)

    def __post_init__(self) -> None:
        if not isinstance(self.keys, dict):
            raise ValueError("keys must be a mapping")
        for digest, owner in self.keys.items():
            if not re.fullmatch("[0-9a-f]{64}", digest):
                raise ValueError("each entry of keys needs a SHA-256 hash in lowercase hexadecimal")
            Identity(**owner)


@dataclasses.dataclass(frozen=True)
class Identity:
    """The owner of a secret. It selects the user with NAME:sub=SUBJECT or NAME:group=GROUP."""

    subject: str
    groups: list[str] = dataclasses.field(default_factory=list)
    session_seconds: float = 3600

    def __post_init__(self) -> None:
        if not (self.subject and isinstance(self.subject, str) and isinstance(self.groups, list)):
            raise ValueError("an identity needs a subject, and its groups must be a list")


class Rejected(Exception):
    """The secret is wrong. The message names the failed check, and must not contain the secret."""


def authenticate(name: str, secret: str, config: Config) -> Identity:
    """Return the owner of a secret, or raise Rejected. The client's user name may be empty.

    Any other exception counts as an outage, so the client retries. Several threads call this
    function at once. Give each request to your backend a timeout of a few seconds.
    """
    owner = config.keys.get(hashlib.sha256(secret.encode()).hexdigest())
    if owner is None:
        raise Rejected("the API key is unknown")
    return Identity(**owner)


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
CALLS_MAX = 256
MESSAGE_BYTES_MAX = 32 << 20
SERVING = 1

# The messages of auth.proto and of gRPC's health service. Fields are numbered from 1, and []
# marks a repeated field. A nested message is declared as bytes.
MESSAGES = {
    "Empty": "",
    "Credentials": "name:string secret:string",
    "Identity": "provider:string issuer:string subject:string groups:[]string "
    "expiry_unix_millis:int64",
    "Provider": "name:string issuer:string",
    "ProvidersResponse": "providers:[]bytes",
    "HealthCheckResponse": "status:int32",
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
        self.calls = threading.Semaphore(CALLS_MAX)
        self.ended = threading.Event()

    def authenticate(self, request: Any, context: grpc.ServicerContext) -> Any:
        if not self.calls.acquire(blocking=False):  # keeps threads free for heartbeats
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many calls are in progress")
        try:
            owner = authenticate(request.name, request.secret, self.config)
            return pb["Identity"](
                provider=NAME,
                issuer=ISSUER,
                subject=owner.subject,
                groups=owner.groups,
                expiry_unix_millis=int((time.time() + owner.session_seconds) * 1000),
            )
        except Rejected as error:
            context.abort(grpc.StatusCode.UNAUTHENTICATED, str(error))
        except (Exception, SystemExit) as error:
            context.abort(grpc.StatusCode.INTERNAL, explain(error))
        finally:
            self.calls.release()

    def providers(self, request: Any, context: grpc.ServicerContext) -> Any:
        return pb["ProvidersResponse"](providers=[encode(pb["Provider"](name=NAME, issuer=ISSUER))])

    def check(self, request: Any, context: grpc.ServicerContext) -> Any:
        identity = {"kind": "auth", "name": NAME, "version": VERSION}
        context.send_initial_metadata(tuple((f"trunkline-{k}", v) for k, v in identity.items()))
        return pb["HealthCheckResponse"](status=SERVING)

    def shutdown(self, request: Any, context: grpc.ServicerContext) -> Any:
        self.ended.set()
        return pb["Empty"]()

    def handlers(self) -> list[grpc.GenericRpcHandler]:
        unary = grpc.unary_unary_rpc_method_handler
        empty = pb["Empty"].FromString
        services: dict[str, dict[str, Any]] = {
            "trunkline.auth.v1.Auth": {
                "Authenticate": unary(self.authenticate, pb["Credentials"].FromString, encode),
                "Providers": unary(self.providers, empty, encode),
            },
            "grpc.health.v1.Health": {"Check": unary(self.check, empty, encode)},
            "plugin.GRPCController": {"Shutdown": unary(self.shutdown, empty, encode)},
        }
        return [grpc.method_handlers_generic_handler(*service) for service in services.items()]


def encode(message: Any) -> bytes:
    return bytes(message.SerializeToString())


def explain(error: BaseException) -> str:
    """Name an exception and its line, without its message, which may quote the secret."""
    frames = traceback.extract_tb(error.__traceback__)
    lines = [frame.lineno for frame in frames if frame.filename == frames[0].filename]
    return f"{type(error).__name__} in line {lines[-1]}"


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
