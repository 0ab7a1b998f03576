/* Limits of a container as lines of its liblxc configuration. */
#include "config_build.h"
#include "container.h"
#include "server/agent/system/group_limits.h"
#include "server/agent/system/host_context.h"
#include <string.h>

int config__limits(struct config_builder *b, struct error *err)
{
    const struct host_groups groups = {GROUPS_ROOT, b->host->kernel.cgroup2};
    struct group_value values[GROUP_VALUES_MAX];
    size_t count;
    if (group_limits(&groups, b->spec, b->arena, values, &count, err))
        return err->code;
    for (size_t i = 0; i < count; i++)
        if (!values[i].usual)
            CONFIG_LINE(values[i].file, "lxc.%s.%s = %s", groups.v2 ? "cgroup2" : "cgroup", values[i].file,
                        values[i].value);
    return STATUS_OK;
}

int container__check_limits(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const struct host_groups groups = {GROUPS_ROOT, host->kernel.cgroup2};
    struct arena arena;
    arena_init(&arena);
    const int status = group_limits_check(&groups, spec, &arena, err);
    arena_clear(&arena);
    return status;
}

/* Returns the cgroup values, or NULL with an error. Leaves out the files that raw.lxc sets. */
json_t *container__describe_limits(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const struct host_groups groups = {GROUPS_ROOT, host->kernel.cgroup2};
    const char *raw = config__get(spec, "raw.lxc");
    struct group_value values[GROUP_VALUES_MAX];
    struct arena arena;
    size_t count;
    arena_init(&arena);
    json_t *list = group_limits(&groups, spec, &arena, values, &count, err) ? NULL : json_array();
    for (size_t i = 0; list && i < count; i++)
        if (!raw || !strstr(raw, values[i].file))
            json_array_append_new(list, json_pack("{s:s, s:s, s:b}", "file", values[i].file, "value", values[i].value,
                                                  "usual", values[i].usual));
    arena_clear(&arena);
    return list;
}
