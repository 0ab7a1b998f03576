/* See sandbox.h. The order matters, because each step needs something that a later one removes. */
#include "sandbox.h"
#include <errno.h>
#include <grp.h>
#include <seccomp.h>
#include <stdcountof.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    NOBODYS_ID = 65533,               /* as in covey-instance; no service runs as this user */
    OUTPUT_FILE_BYTES_MAX = 256 << 20 /* when standard output is a file */
};

static int drop_user(void)
{
    if (geteuid() != 0) {
        return 0;
    }
    return setgroups(0, NULL) < 0 || setresgid(NOBODYS_ID, NOBODYS_ID, NOBODYS_ID) < 0 ||
                   setresuid(NOBODYS_ID, NOBODYS_ID, NOBODYS_ID) < 0
               ? errno
               : 0;
}

static int set_limit(__rlimit_resource_t what, rlim_t max)
{
    const struct rlimit limit = {.rlim_cur = max, .rlim_max = max};
    return setrlimit(what, &limit) < 0 ? errno : 0;
}

/* Sanitizers need much more memory and many more system calls. */
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
static int limit_memory(size_t memory_bytes)
{
    return 0;
}

static int filter_calls(bool reads)
{
    return 0;
}
#else
static int limit_memory(size_t memory_bytes)
{
    return set_limit(RLIMIT_AS, memory_bytes);
}

static int filter_calls(bool reads)
{
    static const int calls[] = {SCMP_SYS(write),  SCMP_SYS(exit_group), SCMP_SYS(brk),
                                SCMP_SYS(munmap), SCMP_SYS(mremap),     SCMP_SYS(clock_gettime)};
    scmp_filter_ctx filter = seccomp_init(SCMP_ACT_KILL_PROCESS);
    int status = filter != NULL ? 0 : -ENOMEM;
    for (size_t i = 0; status == 0 && i < countof(calls); i++) {
        status = seccomp_rule_add(filter, SCMP_ACT_ALLOW, calls[i], 0);
    }
    if (status == 0 && reads) {
        status = seccomp_rule_add(filter, SCMP_ACT_ALLOW, SCMP_SYS(read), 0);
    }
    /* Allow only memory that is not executable. */
    if (status == 0) {
        status = seccomp_rule_add(filter, SCMP_ACT_ALLOW, SCMP_SYS(mmap), 1,
                                  SCMP_A2(SCMP_CMP_MASKED_EQ, (scmp_datum_t)PROT_EXEC, 0));
    }
    if (status == 0) {
        status = seccomp_load(filter);
    }
    seccomp_release(filter);
    return -status;
}
#endif

static int limit_resources(unsigned cpu_seconds)
{
    const struct {
        int resource;
        rlim_t value;
    } limits[] = {
        {RLIMIT_CPU, cpu_seconds}, {RLIMIT_CORE, 0}, {RLIMIT_NOFILE, 0}, {RLIMIT_FSIZE, OUTPUT_FILE_BYTES_MAX}};
    for (size_t i = 0; i < countof(limits); i++) {
        const int status = set_limit(limits[i].resource, limits[i].value);
        if (status != 0) {
            return status;
        }
    }
    return 0;
}

int sandbox_enter(size_t memory_bytes, unsigned cpu_seconds, bool reads)
{
    int status = drop_user();
    if (status != 0) {
        return status;
    }
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0) {
        return errno;
    }
    status = limit_resources(cpu_seconds);
    if (status != 0) {
        return status;
    }
    status = limit_memory(memory_bytes);
    if (status != 0) {
        return status;
    }
    return filter_calls(reads);
}
