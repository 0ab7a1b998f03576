/* What the files that implement the operations share. */
#ifndef COVEY_SERVER_AGENT_LXC_CONTAINER_H
#define COVEY_SERVER_AGENT_LXC_CONTAINER_H

#include "server/agent/runtime/runtime.h"

/* Returns the arguments that identify a container to the instance helper. */
json_t *container__arguments(const struct host *host, const char *key);
int container__configure(struct runtime_start *start, struct error *err);
int container__start(struct runtime_start *start, struct error *err);
int container__check_limits(const struct host *host, const InstanceSpec *spec, struct error *err);
json_t *container__merge_limits(const json_t *present, const json_t *wanted, enum limit_group group);
json_t *container__describe_limits(const struct host *host, const InstanceSpec *spec, struct error *err);
int container__check_memory(struct host *host, const char *key, json_t *values, struct error *err);
int container__kill(struct host *host, const char *key, struct error *err);
void container__metrics(struct host *host, const InstanceStatus *instance, const struct mounts *mounts,
                        struct arena *arena, struct metrics *out);

struct container_file_system {
    const char *path;      /* in the container */
    const char *directory; /* on this host */
    const char *source;    /* the name of the custom volume, or the host's path; NULL for the root */
};
/* Lists the root of a running container and its bind-mounted disks, both custom volumes and host paths. */
void container__file_systems(struct host *host, const char *project, const char *name, struct arena *arena,
                             struct container_file_system **out, size_t *count);

#endif
