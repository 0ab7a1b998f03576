/* The configuration keys of instances and profiles (spec/api.md 7.13): one table that says for each what its value may be and what becomes of it.
 * Pure: controllers ask it before they store, the agent before it starts. Thread: any. */
#ifndef COVEY_SERVER_HOST_KEY_RULES_H
#define COVEY_SERVER_HOST_KEY_RULES_H

#include "proto/core/error.h"
#include <stdbool.h>
#include <stdint.h>

/* Key and value together: `Unknown configuration key: KEY`, `not built yet: KEY` (a value that switches it off is fine), `Invalid config: KEY: why`.
 * An empty value removes a key and is always good. Profiles refuse what belongs to one instance. */
int instance_key_check(const char *key, const char *value, bool profile, struct error *err);

/* Whether a change is in force in a running container at once, not from its next start on. */
bool instance_key_live(const char *key);

/* limits.cpu.allowance: "50%" is a share of what others leave, "25ms/100ms" a hard limit. 0, or -1 if invalid. */
struct cpu_allowance {
    int64_t percent;       /* 0 for a hard limit */
    int64_t run_ms, of_ms; /* 0 for a share */
};
int cpu_allowance_parse(const char *text, struct cpu_allowance *out);

/* limits.memory: a size, or a percentage of `total`. 0, or -1 if invalid. */
int memory_limit_parse(const char *text, int64_t total, int64_t *bytes);

/* raw.lxc: lines of liblxc's configuration; those that would take the container out of the agent's hands are refused. */
int raw_lxc_check(const char *text, struct error *err);

#endif
