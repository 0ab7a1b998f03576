# The program `covey` and its drop-in links; included by client/CMakeLists.txt.

set(commit_source "${CMAKE_CURRENT_BINARY_DIR}/commit.c")
add_custom_target(covey_commit BYPRODUCTS "${commit_source}"
  COMMAND ${CMAKE_COMMAND} "-DOUTPUT=${commit_source}" -P "${CMAKE_CURRENT_LIST_DIR}/commit.cmake" VERBATIM)

file(GLOB_RECURSE cli_sources CONFIGURE_DEPENDS cli/*.c)
list(FILTER cli_sources EXCLUDE REGEX "/main\\.c$")
add_library(covey_cli STATIC ${cli_sources} "${commit_source}" "${PROJECT_SOURCE_DIR}/server/lib/yaml/yaml_json.c")
add_dependencies(covey_cli covey_commit)
target_link_libraries(covey_cli PUBLIC covey_client covey_downloader covey_model PkgConfig::YAML PkgConfig::SMARTCOLS PkgConfig::SQLITE PkgConfig::CURL)

add_executable(covey cli/main.c)
target_link_libraries(covey PRIVATE covey_cli)
set_target_properties(covey PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/bin")
set(compat_dir "${PROJECT_BINARY_DIR}/lib/covey/compat")
add_custom_command(TARGET covey POST_BUILD
  COMMAND ${CMAKE_COMMAND} -E make_directory "${compat_dir}"
  COMMAND ${CMAKE_COMMAND} -E create_symlink ../../../bin/covey "${compat_dir}/lxd"
  COMMAND ${CMAKE_COMMAND} -E create_symlink ../../../bin/covey "${compat_dir}/lxc"
  COMMAND ${CMAKE_COMMAND} -E create_symlink ../../../bin/covey "${compat_dir}/incus"
  COMMAND ${CMAKE_COMMAND} -E create_symlink ../../../bin/covey "${compat_dir}/incusd"
  VERBATIM)

install(TARGETS covey RUNTIME DESTINATION "${CMAKE_INSTALL_BINDIR}")
install(FILES "${PROJECT_SOURCE_DIR}/deploy/completion/covey.bash" RENAME covey DESTINATION "${CMAKE_INSTALL_DATADIR}/bash-completion/completions")
install(FILES "${PROJECT_SOURCE_DIR}/deploy/completion/covey.zsh" RENAME _covey DESTINATION "${CMAKE_INSTALL_DATADIR}/zsh/vendor-completions")
install(FILES "${PROJECT_SOURCE_DIR}/deploy/completion/covey.fish" DESTINATION "${CMAKE_INSTALL_DATADIR}/fish/vendor_completions.d")
# Relative links, so that a staged or moved tree keeps working; off PATH by default. lib/covey/compat is three levels below the prefix.
install(CODE "
  set(dir \"\$ENV{DESTDIR}\${CMAKE_INSTALL_PREFIX}/lib/covey/compat\")
  file(MAKE_DIRECTORY \"\${dir}\")
  foreach(name lxd lxc incus incusd)
    file(CREATE_LINK ../../../${CMAKE_INSTALL_BINDIR}/covey \"\${dir}/\${name}\" SYMBOLIC)
  endforeach()")

file(GLOB client_tests CONFIGURE_DEPENDS "${PROJECT_SOURCE_DIR}/tests/unit/client/*_test.c")
foreach(test ${client_tests})
  get_filename_component(noun "${test}" NAME)
  string(REGEX REPLACE "_test\\.c$" "" noun "${noun}")
  covey_unit_test(client/${noun} covey_cli)
  target_compile_definitions(test_client_${noun} PRIVATE COVEY_PROGRAM="$<TARGET_FILE:covey>" COVEY_COMPAT="${compat_dir}"
    COVEY_SOURCE="${PROJECT_SOURCE_DIR}" COVEY_CC="${CMAKE_C_COMPILER}")
  add_dependencies(test_client_${noun} covey)
endforeach()
