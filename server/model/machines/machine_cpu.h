/* The CPU model and the machine version of virtual machines. A machine can continue only on a host that provides both,
 * so members agree on those that all of them can run. Pure.
 *
 * A CPU is a list with commas: the accelerator, the properties NAME=VALUE, and the flags, for example
 * "kvm,vendor=GenuineIntel,family=6,phys-bits=46,aes,avx". Versions are a list too, with the newest first. */
#ifndef COVEY_SERVER_MODEL_MACHINE_CPU_H
#define COVEY_SERVER_MODEL_MACHINE_CPU_H

#include "proto/core/core.h"

/* Volatile keys with the choices of a machine's last start. */
#define MACHINE_CPU_KEY "volatile.vm.cpu"
#define MACHINE_VERSION_KEY "volatile.vm.definition"
/* Names the members and the group because of which the last boot has given a machine less than its host has. */
#define MACHINE_CPU_LIMITS_KEY "volatile.vm.cpu_limits"
/* Only in the specification of a start: what the other members can run. */
#define MACHINE_COMMON_CPU_KEY "volatile.vm.common.cpu"
#define MACHINE_COMMON_VERSIONS_KEY "volatile.vm.common.versions"
/* Likewise: the CPU keys of the machine's cluster group, and the text for MACHINE_CPU_LIMITS_KEY. */
#define MACHINE_GROUP_BASELINE_KEY "volatile.vm.common.baseline"
#define MACHINE_GROUP_FLAGS_KEY "volatile.vm.common.flags"
#define MACHINE_COMMON_LIMITS_KEY "volatile.vm.common.limits"

/* Instead of a list: the host's own CPU, which a machine gets under KVM with migration.stateful=false. */
#define MACHINE_CPU_HOST "host"

enum { MACHINE_CPU_BYTES_MAX = 8192 }; /* of either list */

struct machine_model {
    const char *cpu, *versions;
};

/* Whether the text is a list of plain words, and so is safe in QEMU's options. */
bool machine_list_valid(const char *text);
/* Whether two CPUs have the same accelerator and vendor. Machines cannot move between others. */
bool machine_cpus_alike(const char *a, const char *b);
/* Returns the width of the CPU's physical addresses, or 0 if the list has none. */
long machine_cpu_address_bits(const char *cpu);
/* Returns what both can run. The CPUs must be alike. If no version is common, those of `a` remain. */
struct machine_model machine_model_intersect(struct machine_model a, struct machine_model b, struct arena *arena);
/* Returns why a machine with this CPU and version cannot run on the host, or NULL. */
const char *machine_model_misfit(struct machine_model host, const char *cpu, const char *version, struct arena *arena);
/* Returns what `other` lacks of that which a boot on `own` would use, such as "avx2,avx512f", or NULL. The CPUs must be
 * alike. */
const char *machine_model_shortfall(struct machine_model own, struct machine_model other, struct arena *arena);
/* Returns the CPU with only the flags of `baseline`, which is a CPU or NULL for no limit. `changes` is a list of flags
 * that count as part of the baseline, or with a "-" are removed. */
const char *machine_cpu_restrict(const char *cpu, const char *baseline, const char *changes, struct arena *arena);
/* Whether this is a value of vm.cpu.hidden_flags: flags, and at most once phys-bits=N. */
bool machine_hidden_flags_valid(const char *text);
/* Returns the list without the words of `unwanted`. */
const char *machine_list_without(const char *list, const char *unwanted, struct arena *arena);
/* Returns the CPU without the flags with which a guest can run virtual machines itself. */
const char *machine_cpu_without_nesting(const char *cpu, struct arena *arena);
/* QEMU 8.1 and later describe the emulated CPU without its family. Returns the CPU with that of earlier versions. */
const char *machine_cpu_with_family(const char *cpu, struct arena *arena);

struct machine_cpu_extras {
    bool hyperv;
    /* Only for MACHINE_CPU_HOST, because a list has neither of these. */
    const char *hidden_flags;
    bool hides_nesting;
};
/* Returns the value of QEMU's option -cpu for a list, or for MACHINE_CPU_HOST. */
const char *machine_cpu_option(const char *cpu, struct machine_cpu_extras extras, struct arena *arena);

#endif
