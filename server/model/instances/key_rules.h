/* Validation of the keys of instances and profiles (instance_keys.c). The services validate a value before they store
 * it, and the agent validates it again before a start. Pure. */
#ifndef COVEY_SERVER_MODEL_KEY_RULES_H
#define COVEY_SERVER_MODEL_KEY_RULES_H

#include "server/model/keys/key_table.h"

/* Errors: `Unknown configuration key: KEY` and `Invalid config: KEY: reason`. An empty value removes a key and is
 * always valid. Profiles cannot have keys that describe a single instance. */
int instance_key_check(const char *name, const char *value, bool profile, struct error *err);

/* limits.cpu.allowance: "50%" is a share under contention, and "25ms/100ms" is a hard limit. */
struct cpu_allowance {
    int64_t percent;       /* 0 for a hard limit */
    int64_t run_ms, of_ms; /* 0 for a share */
};
/* Returns 0, or -1 if the text is invalid. */
int cpu_allowance_parse(const char *text, struct cpu_allowance *out);

/* limits.memory: a size, or a percentage of `total`. Returns 0, or -1 if the text is invalid. */
int memory_limit_parse(const char *text, int64_t total, int64_t *bytes);

/* raw.lxc: lines of liblxc's configuration. Keys that the agent must control are refused. */
int raw_lxc_check(const char *text, struct error *err);

#endif
