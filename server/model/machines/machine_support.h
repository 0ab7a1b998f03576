/* What a member offers to virtual machines. It reports this to the leader, which places them. */
#ifndef COVEY_SERVER_MODEL_MACHINE_SUPPORT_H
#define COVEY_SERVER_MODEL_MACHINE_SUPPORT_H

#include <stdint.h>

enum { MACHINE_PROBLEM_BYTES = 160 };

struct machine_support {
    int64_t memory_bytes;                /* of the host; 0 until the member has reported */
    int64_t reserved_bytes;              /* the part of that memory which Ceph's daemons need */
    uint64_t stamp;                      /* changes with its CPU and QEMU (machine_cpu.h); 0 if it has none */
    bool emulated;                       /* vm.emulation is set */
    char problem[MACHINE_PROBLEM_BYTES]; /* why it cannot run them, or "" */
};

#endif
