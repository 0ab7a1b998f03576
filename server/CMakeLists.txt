# Each part of the server has its own file.
include(model/model.cmake)
include(agent/agent.cmake)
include(helpers/helpers.cmake)
include(daemon.cmake)
include(lib/starlark/starlark.cmake)
include(helpers/scriptlet/scriptlet.cmake)
include(helpers/download/downloader.cmake)
include(helpers/watchdog/watchdog.cmake)
