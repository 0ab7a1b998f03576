/* See wanted.h. */
#include "wanted.h"
#include "server/model/device_rules.h"
#include <sched.h>
#include <stdlib.h>
#include <string.h>

/* Counts the CPUs in a validated list such as "0-3,5". */
static int64_t count_cpus(const char *list)
{
    cpu_set_t set;
    CPU_ZERO(&set);
    for (char *end; *list != '\0'; list = *end != '\0' ? end + 1 : end) {
        long first = strtol(list, &end, 10), last = *end == '-' ? strtol(end + 1, &end, 10) : first;
        for (long cpu = first; cpu >= 0 && cpu <= last && cpu < CPU_SETSIZE; cpu++) {
            CPU_SET((size_t)cpu, &set);
        }
    }
    return CPU_COUNT(&set);
}

int wanted_resources(enum instance_type type, const struct spec *expanded, struct wanted_resources *out,
                     struct error *err)
{
    const char *cpus = settings_get(&expanded->config, "limits.cpu");
    const char *memory = settings_get(&expanded->config, "limits.memory");
    const struct device_settings *root = root_device(&expanded->devices);
    const char *size = root != NULL ? settings_get(&root->options, "size") : NULL;
    *out = type == INSTANCE_TYPE_MACHINE ? (struct wanted_resources){MACHINE_DEFAULT_CPUS, MACHINE_DEFAULT_MEMORY_BYTES,
                                                                     MACHINE_DEFAULT_DISK_BYTES}
                                         : (struct wanted_resources){0};
    if (!str_empty(cpus) && cpu_limit_parse(cpus, &out->cpu_cores, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(cpus) && out->cpu_cores == 0) {
        out->cpu_cores = count_cpus(cpus);
    }
    if (!str_empty(size) && size_parse(size, &out->root_disk_bytes) != 0) {
        return error_invalid(err, "devices", "The size of the root disk must be a size in bytes, not \"%s\"", size);
    }
    if (!str_empty(memory) && size_parse(memory, &out->memory_bytes) != 0) {
        return error_invalid(err, "config.limits.memory", "limits.memory must be a size in bytes, not \"%s\"", memory);
    }
    return STATUS_OK;
}
