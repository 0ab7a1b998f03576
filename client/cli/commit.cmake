# Writes OUTPUT, the C file with the commit that `covey version` prints. Every build runs this script, which touches the
# file only if the commit has changed.
cmake_minimum_required(VERSION 4.4)
execute_process(COMMAND sh "${CMAKE_CURRENT_LIST_DIR}/../../deploy/revision" OUTPUT_VARIABLE revision
  COMMAND_ERROR_IS_FATAL ANY)
string(REGEX MATCH "^[^ ]+" commit "${revision}")
file(CONFIGURE OUTPUT "${OUTPUT}" CONTENT "#include \"client/cli/core/commit.h\"\n\nconst char cli_commit[] = \"@commit@\";\n")
