/* See time_limits.h. */
#include "time_limits.h"

#include "server/cluster/cluster.h"
#include "server/model/instances/key_rules.h"
#include "server/model/machines/machine_support.h"
#include "server/model/machines/machine_time.h"

int64_t machine_extra_ms(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member)
{
    if (!str_eq(spec->type, instance_type_name(INSTANCE_TYPE_MACHINE))) {
        return 0;
    }
    struct machine_support host;
    int64_t bytes = 0;
    attach_machine_support(member, &host);
    for (size_t i = 0; i < spec->n_config; i++) {
        if (str_eq(spec->config[i]->key, "limits.memory") &&
            memory_limit_parse(spec->config[i]->value, host.memory_bytes, &bytes) == 0) {
            return machine_memory_ms(bytes);
        }
    }
    return 0;
}
