/* The log files of containers, including the console log. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_LOGS_H
#define COVEY_SERVER_AGENT_INSTANCE_LOGS_H

#include "server/agent/system/specs.h"

/* Whether this is the name of a log file. The functions below return NOT_FOUND for other names. */
bool logs__known(const char *name);
/* The caller frees the path. */
char *logs__folder(struct host *host, const InstanceSpec *spec);
/* Renames the log directory of a stopped container if an older version named it after the container. */
void logs__adopt(struct host *host, const InstanceSpec *spec);
/* Adds a stopped application's exit status if the state has none. Only the logs follow a move or a rename. */
void logs__add_exit_status(struct host *host, const InstanceSpec *spec, Covey__V1__InstanceState *state);
/* Returns the sorted file names, allocated in `arena`. */
int logs__list(struct host *host, const InstanceSpec *spec, struct arena *arena, char ***names, size_t *count,
               struct error *err);
/* Reads at most LOG_READ_BYTES from `offset` on. *size is the size of the whole file. */
int logs__read(struct host *host, const InstanceSpec *spec, const char *name, int64_t offset, struct arena *arena,
               ProtobufCBinaryData *data, int64_t *size, struct error *err);
int logs__delete(struct host *host, const InstanceSpec *spec, const char *name, struct error *err);
/* Opens a log file for reading and returns its current size. The caller closes it. */
int host_log_open(struct host *host, const InstanceSpec *spec, const char *name, int *out, int64_t *size,
                  struct error *err);

/* The two files of a console log, the older one first. A missing file has the descriptor -1. */
struct host_console_log {
    int fds[2];
    int indexes[2]; /* see server/helpers/common/console_index.h */
    int64_t sizes[2];
};
int host_console_open(struct host *host, const InstanceSpec *spec, struct host_console_log *out, struct error *err);
void host_console_close(struct host_console_log *log);
int host_console_clear(struct host *host, const InstanceSpec *spec, struct error *err);

#endif
