cmake_minimum_required(VERSION 4.4)
project(covey VERSION 0.6.0 LANGUAGES C)
include(deploy/compiler.cmake)

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS ON) # GNU C: attribute cleanup, _GNU_SOURCE interfaces
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON) # tests/lint reads it
# As a part of another project: the client library alone (covey::client), and only what that needs.
option(COVEY_SERVER "Build the daemon, the gateway and the command line, too" ${PROJECT_IS_TOP_LEVEL})
option(COVEY_CLI "With COVEY_SERVER=OFF: build the command line nevertheless" OFF)
option(COVEY_WERROR "Treat warnings as errors, as tests/run does: other compilers than its own find others" OFF)
option(COVEY_QUICK "Compile as fast as possible, for a demo: precompiled headers, little optimization, no debug symbols" OFF)
option(COVEY_FUZZ "Build the fuzz targets (clang)" OFF)
option(COVEY_COVERAGE "Count the lines and branches that run, for tests/coverage" OFF)
set(COVEY_SANITIZE "" CACHE STRING "Sanitizers for -fsanitize=, e.g. address,undefined or thread")
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo)
endif()

include(GNUInstallDirs)
find_package(PkgConfig REQUIRED)
# pkgconf 1.8 needs half a minute for every path through Abseil's packages. covey links none of the deeper ones.
set(ENV{PKG_CONFIG_MAXIMUM_TRAVERSE_DEPTH} 4)
pkg_check_modules(GRPC REQUIRED IMPORTED_TARGET grpc)
unset(ENV{PKG_CONFIG_MAXIMUM_TRAVERSE_DEPTH})
pkg_check_modules(PROTOBUF_C REQUIRED IMPORTED_TARGET libprotobuf-c)
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(OPENSSL REQUIRED IMPORTED_TARGET libcrypto)
if(COVEY_SERVER OR COVEY_CLI)
  pkg_check_modules(SQLITE REQUIRED IMPORTED_TARGET sqlite3)
  pkg_check_modules(YAML REQUIRED IMPORTED_TARGET yaml-0.1)
  pkg_check_modules(SSL REQUIRED IMPORTED_TARGET libssl)
  pkg_check_modules(ARCHIVE REQUIRED IMPORTED_TARGET libarchive)
  pkg_check_modules(PCRE2 REQUIRED IMPORTED_TARGET libpcre2-8)
  pkg_check_modules(SMARTCOLS REQUIRED IMPORTED_TARGET smartcols)
  pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl>=7.85)
endif()
if(COVEY_SERVER)
  pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv)
  pkg_check_modules(RAFT REQUIRED IMPORTED_TARGET raft) # from bookworm-backports on Debian 12; deploy/deps installs it
  # Into the daemon, since a Debian 12 that only runs it has no such library in its main archive.
  add_library(covey_libraft INTERFACE)
  find_library(COVEY_RAFT_STATIC libraft.a)
  if(COVEY_RAFT_STATIC)
    pkg_check_modules(LZ4 REQUIRED IMPORTED_TARGET liblz4)
    target_link_libraries(covey_libraft INTERFACE "${COVEY_RAFT_STATIC}" PkgConfig::LZ4 PkgConfig::UV)
  else()
    target_link_libraries(covey_libraft INTERFACE PkgConfig::RAFT)
  endif()
  pkg_check_modules(MICROHTTPD REQUIRED IMPORTED_TARGET libmicrohttpd)
  pkg_check_modules(GNUTLS REQUIRED IMPORTED_TARGET gnutls)
  pkg_check_modules(LXC REQUIRED IMPORTED_TARGET lxc)
  pkg_check_modules(SECCOMP REQUIRED IMPORTED_TARGET libseccomp)
  pkg_check_modules(BTRFSUTIL REQUIRED IMPORTED_TARGET libbtrfsutil)
  pkg_check_modules(XML REQUIRED libxml-2.0)
  pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib)
  pkg_check_modules(ZSTD REQUIRED IMPORTED_TARGET libzstd)
  pkg_check_modules(CJOSE REQUIRED IMPORTED_TARGET cjose)
  pkg_check_modules(LDNS REQUIRED IMPORTED_TARGET ldns)
  find_library(WSLAY_LIBRARY wslay REQUIRED)

  # covey depends on internals of these libraries. proto/rpc/grpc.cmake checks gRPC and Abseil.
  function(covey_check_internals library version first limit)
    if(version VERSION_LESS first OR version VERSION_GREATER_EQUAL limit)
      message(FATAL_ERROR "${library} is version ${version}, but covey needs at least ${first} and less than ${limit}. "
        "docs/design/internals.md says what to review for another version.")
    endif()
  endfunction()
  covey_check_internals(libraft "${RAFT_VERSION}" 0.22.1 0.22.2)
  covey_check_internals(libmicrohttpd "${MICROHTTPD_VERSION}" 0.9.75 1.1)
  covey_check_internals(OpenSSL "${SSL_VERSION}" 3 4)
  covey_check_internals(liblxc "${LXC_VERSION}" 5.0 8)
  covey_check_internals(GnuTLS "${GNUTLS_VERSION}" 3.7 4)
endif()
find_program(PROTOC protoc REQUIRED)
find_program(PROTOC_GEN_C NAMES protoc-gen-c REQUIRED)
find_package(Python3 REQUIRED COMPONENTS Interpreter)
find_package(Threads REQUIRED)

string(TOLOWER "${CMAKE_BUILD_TYPE}" build_type)
string(REGEX MATCH "^(relwithdebinfo|release|minsizerel)$" optimized "${build_type}")
if(optimized)
  include(deploy/optimized.cmake)
  if(COVEY_QUICK)
    add_compile_options(-Og -g0)
  endif()
endif()

# Flags of our own code; generated code has its own, milder ones.
add_library(covey_flags INTERFACE)
target_compile_definitions(covey_flags INTERFACE _GNU_SOURCE SQLITE_ENABLE_PREUPDATE_HOOK)
target_compile_options(covey_flags INTERFACE -Wall -Wextra -Wshadow -Wstrict-prototypes -Wmissing-prototypes -Wpointer-arith -Wvla -Wformat-security
  -Wno-unused-parameter -Wno-missing-field-initializers -fno-strict-aliasing -fstack-protector-strong)
configure_file(proto/core/version.h.in include/covey/version.h @ONLY)
target_include_directories(covey_flags INTERFACE ${PROJECT_SOURCE_DIR} ${PROJECT_BINARY_DIR}/include)
target_link_libraries(covey_flags INTERFACE Threads::Threads)
if(COVEY_WERROR)
  target_compile_options(covey_flags INTERFACE -Werror)
endif()
if(COVEY_SANITIZE)
  # UBSan's own null checks make GCC see null formats and truncations that cannot happen.
  if(CMAKE_C_COMPILER_ID STREQUAL GNU)
    target_compile_options(covey_flags INTERFACE -Wno-format-overflow -Wno-format-truncation -Wno-maybe-uninitialized -Wno-nonnull)
  else()
    target_compile_options(covey_flags INTERFACE -Wno-sign-compare) # clang looks into the macros of <linux/netlink.h>
  endif()
  add_compile_options(-fsanitize=${COVEY_SANITIZE} -fno-omit-frame-pointer -g)
  add_link_options(-fsanitize=${COVEY_SANITIZE})
endif()

if(COVEY_COVERAGE)
  # Three programs run inside guests, where they must not write their counts. Neither may a helper that is about to
  # execute a guest's program, which GCC's own versions of fork and exec would do.
  set(counted "$<NOT:$<IN_LIST:$<TARGET_PROPERTY:NAME>,covey-init$<SEMICOLON>covey-agent$<SEMICOLON>covey_guest_checker>>")
  add_compile_options("$<${counted}:--coverage>" -fprofile-update=atomic -fno-builtin-fork -fno-builtin-execv
    -fno-builtin-execve -fno-builtin-execvp)
  # A helper that has changed its root directory would write its counts into an instance's files, and one that has
  # dropped its privileges would print errors.
  set(guard ${PROJECT_BINARY_DIR}/coverage_guard)
  file(WRITE ${guard}.c "#include <unistd.h>\nvoid __real___gcov_exit(void);\n"
    "void __wrap___gcov_exit(void) { if (access(\"${guard}.c\", W_OK) == 0) __real___gcov_exit(); }\n")
  execute_process(COMMAND ${CMAKE_C_COMPILER} -fPIC -fvisibility=hidden -c ${guard}.c -o ${guard}.o COMMAND_ERROR_IS_FATAL ANY)
  add_link_options(--coverage ${guard}.o LINKER:--wrap=__gcov_exit)
endif()

if(COVEY_FUZZ)
  # Coverage for libFuzzer in all code; a finding of any sanitizer ends the process.
  add_compile_options(-fsanitize=fuzzer-no-link -fno-sanitize-recover=all)
endif()

enable_testing()
# gold links the many test programs up to four times as fast as the default linker, and treats --wrap in the same way.
include(CheckLinkerFlag)
check_linker_flag(C -fuse-ld=gold COVEY_HAVE_GOLD)
add_library(covey_test_linker INTERFACE)
if(COVEY_HAVE_GOLD)
  target_link_options(covey_test_linker INTERFACE -fuse-ld=gold)
endif()
# An optimized build has some 200 test programs to compile and link, so it spends no time on their own code and debug
# information. Without _FORTIFY_SOURCE, their calls also keep the names that --wrap expects.
if(optimized AND NOT COVEY_SANITIZE)
  set(unit_test_options -O0 -g0 -U_FORTIFY_SOURCE)
  target_link_options(covey_test_linker INTERFACE LINKER:--strip-debug)
endif()
# covey_unit_test(folder/noun libs...): builds tests/unit/<folder>/<noun>_test.c (cmocka) and registers it under that name.
function(covey_unit_test name)
  string(REPLACE "/" "_" target "${name}")
  set(target "test_${target}")
  add_executable(${target} EXCLUDE_FROM_ALL "${PROJECT_SOURCE_DIR}/tests/unit/${name}_test.c")
  target_link_libraries(${target} PRIVATE covey_flags covey_test_linker ${ARGN} cmocka)
  target_compile_options(${target} PRIVATE ${unit_test_options})
  set_target_properties(${target} PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/tests/unit")
  add_test(NAME "${name}" COMMAND ${target})
  set_tests_properties("${name}" PROPERTIES TIMEOUT 120)
  add_dependencies(unit_tests ${target})
endfunction()
add_custom_target(unit_tests)

set(folders proto client)
if(COVEY_SERVER)
  set(folders proto storage server gateway client tests deploy)
endif()
foreach(folder ${folders})
  add_subdirectory(${folder})
endforeach()

# Nearly every file of these libraries includes the same large headers. Other builds go without precompiled headers,
# so that they notice a missing #include.
function(covey_precompile target header)
  if(COVEY_QUICK AND TARGET ${target})
    target_precompile_headers(${target} PRIVATE "\"${header}\"" <errno.h> <stdio.h> <stdlib.h> <string.h>)
  endif()
endfunction()
covey_precompile(covey_server server/core/base/daemon.h)
covey_precompile(covey_host server/agent/system/specs.h)
covey_precompile(covey_cli client/cli/core/cli.h)
covey_precompile(covey_gateway gateway/gateway.h)
