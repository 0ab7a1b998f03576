# Bundles the web UI with esbuild and writes it as a C table to ${ui_source}; included by gateway/CMakeLists.txt.
option(COVEY_UI "Build the web UI into the gateway (needs npm and its registry)" ON)
set(ui_tree "${CMAKE_CURRENT_BINARY_DIR}/ui")
set(ui_source "${CMAKE_CURRENT_BINARY_DIR}/ui_files.c")
set(ui_files "")
if(COVEY_UI)
  find_program(NPM npm)
  if(NOT NPM)
    message(FATAL_ERROR "The web UI needs Node.js 26 with npm. Install it, or configure with -DCOVEY_UI=OFF.")
  endif()
  set(manifests "${CMAKE_CURRENT_LIST_DIR}/package.json" "${CMAKE_CURRENT_LIST_DIR}/package-lock.json")
  add_custom_command(OUTPUT "${ui_tree}/installed"
    COMMAND ${CMAKE_COMMAND} -E make_directory "${ui_tree}"
    COMMAND ${CMAKE_COMMAND} -E copy ${manifests} "${ui_tree}"
    COMMAND "${NPM}" --prefix "${ui_tree}" ci --omit=dev --ignore-scripts --prefer-offline --no-audit --no-fund
    COMMAND ${CMAKE_COMMAND} -E touch "${ui_tree}/installed"
    DEPENDS ${manifests}
    COMMENT "Installing the web UI's libraries"
    VERBATIM)
  file(GLOB_RECURSE ui_sources CONFIGURE_DEPENDS "${CMAKE_CURRENT_LIST_DIR}/src/*")
  add_custom_command(OUTPUT "${ui_tree}/app.js" "${ui_tree}/app.css"
    COMMAND ${CMAKE_COMMAND} -E env "NODE_PATH=${ui_tree}/node_modules" "${ui_tree}/node_modules/.bin/esbuild"
      "${CMAKE_CURRENT_LIST_DIR}/src/main.tsx" --bundle --minify --format=esm --target=es2022 --log-level=warning
      "--outfile=${ui_tree}/app.js"
    DEPENDS "${ui_tree}/installed" "${CMAKE_CURRENT_LIST_DIR}/tsconfig.json" ${ui_sources}
    COMMENT "Bundling the web UI"
    VERBATIM)
  set(ui_files "${CMAKE_CURRENT_LIST_DIR}/src/index.html" "${CMAKE_CURRENT_LIST_DIR}/src/icon.svg"
    "${ui_tree}/app.js" "${ui_tree}/app.css")
endif()
add_custom_command(OUTPUT "${ui_source}"
  COMMAND Python3::Interpreter "${CMAKE_CURRENT_LIST_DIR}/embed.py" "${ui_source}" ${ui_files}
  DEPENDS "${CMAKE_CURRENT_LIST_DIR}/embed.py" ${ui_files}
  VERBATIM)
