/* See capability.h. */
#include "capability.h"

#include "cpu_model.h"
#include "machine.h"
#include "server/agent/system/acceleration.h"
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/sysinfo.h>
#include <unistd.h>

/* Parses the firmware's descriptors again only when the file that they named has disappeared. */
static int check_firmware(struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static char found[PATH_MAX];
    int status = STATUS_OK;
    pthread_mutex_lock(&lock);
    if (found[0] == '\0' || access(found, R_OK) != 0) {
        struct arena arena;
        struct firmware firmware;
        arena_init(&arena);
        status = firmware__find("", false, &arena, &firmware, err);
        snprintf(found, sizeof found, "%s", status == STATUS_OK ? firmware.code : "");
        arena_clear(&arena);
    }
    pthread_mutex_unlock(&lock);
    return status;
}

void qemu_find_support(struct machine_support *out)
{
    struct error err = ERROR_INIT;
    struct sysinfo info;
    *out = (struct machine_support){.memory_bytes = sysinfo(&info) == 0 ? (int64_t)info.totalram * info.mem_unit : 0};
    if (machine__find_qemu(&err) == NULL || acceleration_choose(&out->emulated, &err) != STATUS_OK ||
        check_firmware(&err) != STATUS_OK) {
        snprintf(out->problem, sizeof out->problem, "%.*s", MACHINE_PROBLEM_BYTES - 1, err.text);
    } else {
        out->stamp = machine_cpu_stamp();
    }
}
