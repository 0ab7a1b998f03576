/* Runs the host's own programs, such as ip, nft and zfs, and sets network sysctls. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_TOOLS_H
#define COVEY_SERVER_AGENT_SYSTEM_TOOLS_H

#include "proto/core/core.h"
#include "proto/core/error.h"
#include <jansson.h>

/* The search path for these programs, regardless of the daemon's environment. */
#define HOST_TOOLS_PATH "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
#define HOST_TOOLS_ENV "PATH=" HOST_TOOLS_PATH

bool host__has_tool(const char *name);

/* Runs a program for at most `ms`. A non-zero exit is an error that quotes its message. `input` and `out` may be NULL.
 */
int tool__run_for(const char *const argv[], const char *input, struct buf *out, int64_t ms, struct error *err);
/* The same with the default time limit. */
int tool__run(const char *const argv[], const char *input, struct buf *out, struct error *err);
#define TOOL(err, ...) tool__run((const char *const[]){__VA_ARGS__, NULL}, NULL, NULL, err)
/* Returns the JSON array that a program prints, or NULL with an error. */
json_t *tool__json(const char *const argv[], struct error *err);

/* Writes /proc/sys/net/<path> if its value differs. With `optional`, a missing file is not an error. */
int tool__sysctl(const char *path, const char *value, bool optional, struct error *err);
/* Whether the host has a network interface with this name. */
bool tool__interface(const char *name);

#endif
