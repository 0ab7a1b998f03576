/* `state`: what a running container uses: counters of its control groups (both layouts of the kernel) and its network interfaces with addresses and
 * counters, read by netlink inside its network namespace. */
#include "commands.h"
#include "container.h"
#include "server/helpers/common/interfaces.h"
#include <errno.h>
#include <fcntl.h>
#include <net/if.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* A number from a control file; -1 if there is none. */
static int64_t cgroup_number(struct lxc_container *c, const char *key)
{
    char text[64] = "";
    int n = c->get_cgroup_item(c, key, text, sizeof(text));
    return n > 0 ? strtoll(text, NULL, 10) : -1;
}

static int64_t first_known(int64_t a, int64_t b)
{
    return a >= 0 ? a : b;
}

static int64_t cpu_nanoseconds(struct lxc_container *c)
{
    int64_t v1 = cgroup_number(c, "cpuacct.usage");
    if (v1 >= 0)
        return v1;
    char text[1024] = "";
    if (c->get_cgroup_item(c, "cpu.stat", text, sizeof(text)) <= 0)
        return 0;
    const char *usage = strstr(text, "usage_usec ");
    const uint64_t microseconds = usage ? strtoull(usage + strlen("usage_usec "), NULL, 10) : 0;
    return microseconds < INT64_MAX / 1000 ? (int64_t)microseconds * 1000 : INT64_MAX;
}

static void add_usage(struct lxc_container *c, json_t *out)
{
    int64_t memory = first_known(cgroup_number(c, "memory.current"), cgroup_number(c, "memory.usage_in_bytes"));
    int64_t peak = first_known(cgroup_number(c, "memory.peak"), cgroup_number(c, "memory.max_usage_in_bytes"));
    int64_t swap = cgroup_number(c, "memory.swap.current"), swap_peak = cgroup_number(c, "memory.swap.peak");
    int64_t both = cgroup_number(c, "memory.memsw.usage_in_bytes"), both_peak = cgroup_number(c, "memory.memsw.max_usage_in_bytes");
    if (swap < 0 && memory >= 0 && both >= memory)
        swap = both - memory;
    if (swap_peak < 0 && peak >= 0 && both_peak >= peak)
        swap_peak = both_peak - peak;
    json_object_set_new(out, "memory", json_integer(memory > 0 ? memory : 0));
    json_object_set_new(out, "memory_peak", json_integer(peak > 0 ? peak : 0));
    json_object_set_new(out, "swap", json_integer(swap > 0 ? swap : 0));
    json_object_set_new(out, "swap_peak", json_integer(swap_peak > 0 ? swap_peak : 0));
    int64_t processes = cgroup_number(c, "pids.current");
    json_object_set_new(out, "processes", json_integer(processes > 0 ? processes : 0));
    json_object_set_new(out, "cpu", json_integer(cpu_nanoseconds(c)));
}

static int add_network(pid_t pid, json_t *network, struct error *err)
{
    char path[64];
    snprintf(path, sizeof(path), "/proc/%d/ns/net", (int)pid);
    int ours = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC), theirs = open(path, O_RDONLY | O_CLOEXEC);
    int rc = STATUS_OK;
    if (ours >= 0 && theirs < 0 && (errno == ENOENT || errno == ESRCH)) { /* it ended or reboots just now: nothing to tell */
        close(ours);
        return STATUS_OK;
    }
    if (ours < 0 || theirs < 0 || setns(theirs, CLONE_NEWNET) < 0)
        rc = error_errno(err, errno, "Failed to enter the container's network");
    if (!rc)
        rc = interfaces_read(network, err);
    if (!rc && setns(ours, CLONE_NEWNET) < 0)
        rc = error_errno(err, errno, "Failed to leave the container's network");
    const char *name;
    json_t *one;
    json_object_foreach(network, name, one)
    {
        char host_name[IF_NAMESIZE] = "";
        int64_t peer = helper__number(one, "peer", 0);
        if (!rc && peer > 0 && if_indextoname((unsigned)peer, host_name))
            json_object_set_new(one, "host_name", json_string(host_name));
    }
    if (ours >= 0)
        close(ours);
    if (theirs >= 0)
        close(theirs);
    return rc;
}

int helper__state(const json_t *in, json_t *out, struct error *err)
{
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    const char *state = c->state(c);
    pid_t pid = c->init_pid(c);
    json_object_set_new(out, "state", json_string(state ? state : "STOPPED"));
    json_object_set_new(out, "pid", json_integer(pid));
    int rc = STATUS_OK;
    if (pid > 0) {
        json_t *network = json_object();
        add_usage(c, out);
        rc = add_network(pid, network, err);
        json_object_set_new(out, "network", network);
    }
    lxc_container_put(c);
    return rc;
}
