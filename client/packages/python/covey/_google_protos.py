"""Makes google.api and google.rpc importable. Debian 12 lacks googleapis-common-protos, so the wheel has the few
modules that covey needs. They come last in the search path, because a process can load each definition only once."""
import importlib
import pathlib

importlib.import_module("google").__path__.append(str(pathlib.Path(__file__).with_name("_google")))
