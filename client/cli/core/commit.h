/* The commit from which the program was built. The build generates the definition; see client/cli/commit.cmake. */
#ifndef COVEY_CLI_CORE_COMMIT_H
#define COVEY_CLI_CORE_COMMIT_H

/* As deploy/revision prints it: twelve digits, possibly followed by ".modified", or "unknown". */
extern const char cli_commit[];

#endif
