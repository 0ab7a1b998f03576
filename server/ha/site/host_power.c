/* See host_power.h. */
#include "host_power.h"

#include "server/agent/registry/exit_reason.h"
#include "server/agent/system/newer_kernel.h"
#include "server/agent/system/tools.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define UNIT "covey.service"
#define REFUSAL "The daemon may reboot or power off its host only as the main process of systemd's " UNIT

enum { SYSTEMCTL_MS = 20000, CGROUPS_BYTES_MAX = 64 << 10 };

static atomic_bool leaving;

static bool is_in_unit(void)
{
    struct buf groups = {0};
    const bool found = file_read("/proc/self/cgroup", CGROUPS_BYTES_MAX, &groups, ERROR_IGNORED) == STATUS_OK &&
                       groups.len > 0 && strstr(groups.data, "/" UNIT) != NULL;
    buf_free(&groups);
    return found;
}

/* A container that shares /run with its host would reach the host's systemd, whose process IDs mean nothing here. */
static bool systemctl_reaches_own_init(void)
{
    const struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = "/run/systemd/private"};
    struct ucred peer = {0};
    socklen_t size = sizeof peer;
    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) {
        return false;
    }
    const bool known = connect(fd, (const struct sockaddr *)&address, sizeof address) == 0 &&
                       getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0;
    close(fd);
    return known && peer.pid == 1;
}

int host_power_check(struct error *err)
{
    static const char *const argv[] = {"systemctl", "show", "--property=MainPID", "--value", UNIT, NULL};
    struct buf answer = {0};
    struct error why = ERROR_INIT;
    if (getppid() != 1 || !is_in_unit() || !systemctl_reaches_own_init()) {
        return error_set(err, STATUS_FAILED_PRECONDITION, REFUSAL);
    }
    if (tool__run_for(argv, NULL, &answer, SYSTEMCTL_MS, &why) != STATUS_OK) {
        return error_set(err, STATUS_FAILED_PRECONDITION, REFUSAL ", and cannot tell whether it is: %s", why.text);
    }
    const bool is_main = answer.len > 0 && strtoll(answer.data, NULL, 10) == getpid();
    buf_free(&answer);
    return is_main ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, REFUSAL);
}

int host_power_request(enum host_power_action action, const char *boot, struct error *err)
{
    const char *target = action == HOST_REBOOT ? "reboot.target" : "poweroff.target";
    /* Unlike "systemctl poweroff", this depends neither on logind nor on the sessions of users. */
    const char *const argv[] = {"systemctl", "start", "--no-block", "--job-mode=replace-irreversibly", target, NULL};
    char *present = host_run();
    const bool is_present = str_eq(boot, present);
    free(present);
    if (!is_present) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The request is not for the host's present boot");
    }
    if (host_power_check(err) != STATUS_OK || tool__run_for(argv, NULL, NULL, SYSTEMCTL_MS, err) != STATUS_OK) {
        return (int)err->code;
    }
    atomic_store(&leaving, true);
    log_warn("site.power", "target=%s", target);
    return STATUS_OK;
}

bool host_power_is_going_down(void)
{
    static const char *const argv[] = {"systemctl", "show", "--property=SystemState", "--value", NULL};
    struct buf state = {0};
    const bool stops = host_power_check(ERROR_IGNORED) == STATUS_OK &&
                       tool__run_for(argv, NULL, &state, SYSTEMCTL_MS, ERROR_IGNORED) == STATUS_OK && state.len > 0 &&
                       str_prefix(state.data, "stopping");
    buf_free(&state);
    return stops;
}

void host_power_note_stop(void)
{
    atomic_store(&leaving, true);
}

Covey__Internal__V1__HostPower *host_power_describe(struct arena *arena)
{
    Covey__Internal__V1__HostPower *power = arena_alloc(arena, sizeof *power);
    struct error refusal = ERROR_INIT;
    char *boot = host_run();
    covey__internal__v1__host_power__init(power);
    power->boot = arena_strdup(arena, boot);
    free(boot);
    if (host_power_check(&refusal) != STATUS_OK) {
        power->refusal = arena_strdup(arena, refusal.text);
    }
    power->leaving = atomic_load(&leaving);
    power->newer_kernel = newer_kernel_find(arena);
    return power;
}

int host_power__inspect(struct rpc_call *call, const Covey__V1__Empty *request,
                        Covey__Internal__V1__HostPower **response, struct error *err, void *ud)
{
    *response = host_power_describe(rpc_arena(call));
    return STATUS_OK;
}

int host_power__reboot(struct rpc_call *call, const Covey__Internal__V1__HostBoot *request, Covey__V1__Empty **response,
                       struct error *err, void *ud)
{
    return host_power_request(HOST_REBOOT, request->boot, err);
}
