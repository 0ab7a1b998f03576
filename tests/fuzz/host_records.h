/* The parsers of fuzz_host_records.c. They are in several files, because each includes private code of the product. */
#ifndef COVEY_TESTS_FUZZ_HOST_RECORDS_H
#define COVEY_TESTS_FUZZ_HOST_RECORDS_H

#include "fake_host.h"

#define ROOT "/dev/null" /* nothing exists below it */

/* A function that fails must set its error. The call uses a variable `err`. */
#define must_explain(call)                                                                                             \
    do {                                                                                                               \
        struct error err = ERROR_INIT;                                                                                 \
        if ((call) != STATUS_OK) {                                                                                     \
            must_tell(err);                                                                                            \
        }                                                                                                              \
    } while (0)

/* Tools fail after this many runs. They always give the same answer, so a chain of parents would not end otherwise. */
extern int tool_runs_left;

fuzz_parser fuzz_ceph_images, fuzz_ceph_pool, fuzz_zfs, fuzz_disks, fuzz_isolated_ranges, fuzz_raft_names;
fuzz_parser fuzz_watchdog_messages, fuzz_watchdog_scan, fuzz_pid_file, fuzz_counters, fuzz_inherited;
fuzz_parser fuzz_controllers, fuzz_cpu_list, fuzz_apparmor, fuzz_device_records, fuzz_zfs_clones;

#endif
