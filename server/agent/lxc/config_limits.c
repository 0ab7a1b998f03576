/* Limits of a container as lines of its liblxc configuration. */
#include "config_build.h"
#include "server/agent/system/group_limits.h"
#include "server/agent/system/host_context.h"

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
