/* See time_limits.h. */
#include "time_limits.h"

#include "saved_state.h"
#include "server/model/key_rules.h"
#include "server/model/machine_time.h"

int64_t machine_extra_ms(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member)
{
    if (!str_eq(spec->type, instance_type_name(INSTANCE_TYPE_MACHINE))) {
        return 0;
    }
    int64_t bytes = 0;
    for (size_t i = 0; i < spec->n_config; i++) {
        if (str_eq(spec->config[i]->key, "limits.memory") &&
            memory_limit_parse(spec->config[i]->value, saved_state_host_memory(member), &bytes) == 0) {
            return machine_memory_ms(bytes);
        }
    }
    return 0;
}
