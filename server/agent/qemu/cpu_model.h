/* The CPU and the machine versions that this host's QEMU can provide (model/machines/machine_cpu.h). Any thread. */
#ifndef COVEY_SERVER_AGENT_QEMU_CPU_MODEL_H
#define COVEY_SERVER_AGENT_QEMU_CPU_MODEL_H

#include "server/model/machines/machine_cpu.h"
#include <jansson.h>

struct runtime_start;

/* The daemon passes on the member's key vm.cpu.hidden_flags, or NULL. */
void machine_cpu_hide_flags(const char *flags);
/* Returns a number that changes whenever the host's model may have, or 0 without QEMU. Does not block. */
uint64_t machine_cpu_stamp(void);
/* Runs QEMU unless the stamp is the same as last time. */
int machine_cpu__describe_host(struct arena *arena, struct machine_model *out, uint64_t *stamp, struct error *err);
/* FAILED_PRECONDITION unless this host has the CPU and the version of a layout (layout.h). May run QEMU. */
int machine_cpu__check_layout(const json_t *layout, struct arena *arena, struct error *err);

struct machine_cpu {
    const char *cpu, *version; /* for the machine's layout */
    const char *option;        /* the value of QEMU's -cpu */
    long address_bits;         /* the guest has at least so many */
};
/* A machine that boots gets the most that this host and the other members have. One that continues gets what it had,
 * or an error. The choice is added to the start's volatile keys, and lives in the view's arena. */
int machine_cpu__choose(const struct runtime_start *start, struct machine_cpu *out, struct error *err);

#endif
