# libcovey and the command line:
#   covey_client  the library as a static archive, for the programs of this tree
#   covey_shared  libcovey.so, which exports only covey_*. Other projects use it as covey::client, from this tree or
#                 through `find_package(covey)`.
#   covey_cli     the command line's code, for the program and its tests (cli/cli.cmake)
#   covey         the program, also installed as lxd, lxc, incus and incusd in lib/covey/compat
#   covey_manual  its manual pages
file(GLOB client_sources CONFIGURE_DEPENDS lib/*.c)
add_library(covey_client STATIC ${client_sources})
target_include_directories(covey_client PUBLIC include)
target_link_libraries(covey_client PUBLIC covey_rpc)

add_library(covey_shared SHARED ${client_sources})
add_library(covey::client ALIAS covey_shared)
set_target_properties(covey_shared PROPERTIES OUTPUT_NAME covey EXPORT_NAME client VERSION ${PROJECT_VERSION} SOVERSION 0
  LINK_DEPENDS "${CMAKE_CURRENT_SOURCE_DIR}/lib/covey.map")
# Messages of the API: "covey/v1/instance.pb-c.h".
set(message_dir "${CMAKE_INSTALL_INCLUDEDIR}/covey/messages")
target_include_directories(covey_shared PUBLIC "$<BUILD_INTERFACE:${CMAKE_CURRENT_SOURCE_DIR}/include>" "$<BUILD_INTERFACE:${PROJECT_BINARY_DIR}/proto/gen>"
  "$<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>" "$<INSTALL_INTERFACE:${message_dir}>")
target_link_libraries(covey_shared PRIVATE $<BUILD_INTERFACE:covey_rpc> PUBLIC PkgConfig::PROTOBUF_C)
target_link_options(covey_shared PRIVATE "LINKER:--version-script=${CMAKE_CURRENT_SOURCE_DIR}/lib/covey.map")

install(TARGETS covey_shared EXPORT covey LIBRARY DESTINATION "${CMAKE_INSTALL_LIBDIR}")
install(FILES include/covey/covey.h DESTINATION "${CMAKE_INSTALL_INCLUDEDIR}/covey")
install(DIRECTORY "${PROJECT_BINARY_DIR}/proto/gen/covey/v1" DESTINATION "${message_dir}/covey" FILES_MATCHING PATTERN "*.h")
install(DIRECTORY "${PROJECT_BINARY_DIR}/proto/gen/google" DESTINATION "${message_dir}" FILES_MATCHING PATTERN "*.h")
install(DIRECTORY "${PROJECT_SOURCE_DIR}/proto/covey/v1" DESTINATION "${CMAKE_INSTALL_DATADIR}/covey/proto/covey" FILES_MATCHING PATTERN "*.proto")
install(DIRECTORY "${PROJECT_SOURCE_DIR}/proto/google" DESTINATION "${CMAKE_INSTALL_DATADIR}/covey/proto" FILES_MATCHING PATTERN "*.proto")

set(config_dir "${CMAKE_INSTALL_LIBDIR}/cmake/covey")
install(EXPORT covey NAMESPACE covey:: FILE coveyTargets.cmake DESTINATION "${config_dir}")
include(CMakePackageConfigHelpers)
write_basic_package_version_file(coveyConfigVersion.cmake COMPATIBILITY SameMajorVersion)
install(FILES lib/coveyConfig.cmake "${CMAKE_CURRENT_BINARY_DIR}/coveyConfigVersion.cmake" DESTINATION "${config_dir}")
# The prefix is relative to the file, since `cmake --install --prefix` may change it.
file(RELATIVE_PATH up "${CMAKE_INSTALL_FULL_LIBDIR}/pkgconfig" "${CMAKE_INSTALL_PREFIX}")
string(REGEX REPLACE "/$" "" up "${up}")
configure_file(lib/covey.pc.in covey.pc @ONLY)
install(FILES "${CMAKE_CURRENT_BINARY_DIR}/covey.pc" DESTINATION "${CMAKE_INSTALL_LIBDIR}/pkgconfig")

if(COVEY_CLI AND NOT COVEY_SERVER) # the parts of the server that the command line links
  include(../server/model/model.cmake)
  include(../server/helpers/download/library.cmake)
endif()
if(COVEY_SERVER OR COVEY_CLI)
  include(cli/cli.cmake)
  pkg_check_modules(LIBSSH REQUIRED IMPORTED_TARGET libssh) # the SFTP server of `covey file mount`
  target_link_libraries(covey_cli PUBLIC PkgConfig::LIBSSH PkgConfig::PCRE2)
  target_link_libraries(covey_cli PUBLIC PkgConfig::ARCHIVE) # `covey admin migrate-from` compares backups

  # The program writes its own manual pages. The directory is emptied first, so that removed commands lose theirs.
  set(man_dir "${CMAKE_CURRENT_BINARY_DIR}/man1")
  add_custom_command(OUTPUT "${man_dir}/covey.1"
    COMMAND ${CMAKE_COMMAND} -E rm -rf "${man_dir}"
    COMMAND ${CMAKE_COMMAND} -E env "COVEY_CONF=${man_dir}" ${CMAKE_CROSSCOMPILING_EMULATOR} $<TARGET_FILE:covey> manpage "${man_dir}"
    DEPENDS covey VERBATIM)
  add_custom_target(covey_manual ALL DEPENDS "${man_dir}/covey.1")
  install(DIRECTORY "${man_dir}" DESTINATION "${CMAKE_INSTALL_MANDIR}")
endif()
