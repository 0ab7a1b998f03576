# covey_templates: the image metadata parser, as a library for its tests.
set(templates_dir "${PROJECT_SOURCE_DIR}/server/lib/templates")
file(GLOB templates_sources CONFIGURE_DEPENDS ${templates_dir}/*.c ${PROJECT_SOURCE_DIR}/server/lib/yaml/*.c)
add_library(covey_templates STATIC EXCLUDE_FROM_ALL ${templates_sources})
target_link_libraries(covey_templates PUBLIC covey_core PkgConfig::YAML PkgConfig::JANSSON)

# covey-instance and covey-archive: each links only the parts of one static library that it uses.
set(helper_programs covey-instance covey-archive)
set(covey-instance_main "${CMAKE_CURRENT_LIST_DIR}/instance/main.c")
set(covey-archive_main "${CMAKE_CURRENT_LIST_DIR}/archive/main.c")
file(GLOB_RECURSE helper_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/instance/*.c
  ${CMAKE_CURRENT_LIST_DIR}/archive/*.c ${CMAKE_CURRENT_LIST_DIR}/common/*.c)
list(REMOVE_ITEM helper_sources ${covey-instance_main} ${covey-archive_main})
list(APPEND helper_sources ${templates_sources} ${CMAKE_CURRENT_LIST_DIR}/watchdog/supervisors.c)
list(APPEND helper_sources ${CMAKE_CURRENT_LIST_DIR}/init/account.c)
foreach(rules instances/oci_rules instances/oci_process instances/id_ranges keys/key_table keys/key_hints syntax networks/subnets expiry device_rules devices/device_options devices/amounts devices/proxy_rules
  storage/pax_records storage/volume_limit keys/peer_keys machines/disk_signature machines/machine_identity machines/uefi_store
  backups/restic_faults unchanged)
  list(APPEND helper_sources "${PROJECT_SOURCE_DIR}/server/model/${rules}.c")
endforeach()
# Never gRPC here: these programs fork.
add_library(covey_helper STATIC ${helper_sources})
if(COVEY_SANITIZE MATCHES thread)
  # Not under the thread sanitizer: its background thread makes unshare(CLONE_NEWUSER) fail with EINVAL, which only a process with one thread
  # may call. The programs have one thread, so nothing is lost; they need their own build of the basics without the sanitizer.
  file(GLOB helper_core_sources CONFIGURE_DEPENDS ${PROJECT_SOURCE_DIR}/proto/core/*.c)
  target_sources(covey_helper PRIVATE ${helper_core_sources})
  target_compile_options(covey_helper PUBLIC -fno-sanitize=all)
  target_link_options(covey_helper PUBLIC -fno-sanitize=all)
  target_link_libraries(covey_helper PUBLIC covey_flags PkgConfig::PROTOBUF_C PkgConfig::OPENSSL)
else()
  target_link_libraries(covey_helper PUBLIC covey_core)
endif()
target_link_libraries(covey_helper PUBLIC PkgConfig::LXC PkgConfig::SECCOMP PkgConfig::ARCHIVE PkgConfig::ZLIB PkgConfig::ZSTD PkgConfig::JANSSON PkgConfig::YAML)
pkg_check_modules(FUSE REQUIRED IMPORTED_TARGET fuse3>=3.8)
target_link_libraries(covey_helper PUBLIC ${XML_LINK_LIBRARIES} ${FUSE_LINK_LIBRARIES})
set_source_files_properties(${CMAKE_CURRENT_LIST_DIR}/archive/foreign/ova.c
  ${CMAKE_CURRENT_LIST_DIR}/archive/foreign/ovf.c
  PROPERTIES COMPILE_OPTIONS "${XML_CFLAGS}")
foreach(program ${helper_programs})
  add_executable(${program} "${${program}_main}")
  target_link_libraries(${program} PRIVATE covey_helper)
  target_link_options(${program} BEFORE PRIVATE -Wl,--as-needed)
  set_target_properties(${program} PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
  install(TARGETS ${program} RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
endforeach()

covey_unit_test(helpers/extent_diff covey_helper)
covey_unit_test(helpers/firmware_files covey_helper)
covey_unit_test(helpers/open_within covey_helper)
covey_unit_test(helpers/syscall_input covey_helper)
target_link_options(test_helpers_syscall_input PRIVATE "LINKER:--wrap=file_read")

# Replacements for newuidmap and newgidmap that are not setuid, for liblxc (container.c).
set(uidmap_dir "${PROJECT_BINARY_DIR}/libexec/covey/uidmap")
file(MAKE_DIRECTORY "${uidmap_dir}")
foreach(tool newuidmap newgidmap)
  file(CREATE_LINK ../covey-instance "${uidmap_dir}/${tool}" SYMBOLIC)
endforeach()
install(DIRECTORY "${uidmap_dir}" DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)

# Adjusts liblxc's AppArmor profile for nested containers (container.c).
configure_file("${CMAKE_CURRENT_LIST_DIR}/instance/nesting/apparmor_parser"
  "${PROJECT_BINARY_DIR}/libexec/covey/nesting/apparmor_parser" COPYONLY)
install(PROGRAMS "${CMAKE_CURRENT_LIST_DIR}/instance/nesting/apparmor_parser"
  DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey/nesting)
