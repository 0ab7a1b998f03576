/* The service `setup`, and the names of NICs. A step that fails does not keep the others from running. */
#include "agent.h"
#include "proto/core/file_name.h"
#include "proto/core/program.h"
#include "server/helpers/common/interfaces.h"
#include <errno.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PROGRAM_MS_MAX = 60 * 1000, PROGRAM_OUTPUT_BYTES_MAX = 64 << 10 };

int setup__run(const char *const *argv, struct error *err)
{
    struct process_result result = {0};
    if (process_run(argv, NULL, NULL, PROGRAM_OUTPUT_BYTES_MAX, PROGRAM_MS_MAX, &result, err) != STATUS_OK) {
        return (int)err->code;
    }
    char cause[PROGRAM_CAUSE_BYTES];
    const char *text = result.err.len > 0 ? program_cause(result.err.data, cause) : "no reason given";
    const int status = result.exit_code == 0
                           ? STATUS_OK
                           : error_set(err, STATUS_FAILED_PRECONDITION, "%s has failed: %s", argv[0], text);
    process_result_free(&result);
    return status;
}

/* ---- NICs ---- */

static const char *find_interface(json_t *network, const char *hwaddr)
{
    const char *name = NULL;
    const json_t *interface = NULL;
    json_object_foreach(network, name, interface)
    {
        if (strcasecmp(helper__text(interface, "hwaddr"), hwaddr) == 0) {
            return name;
        }
    }
    return NULL;
}

/* Only an interface that is down can be renamed. */
static bool rename_interface(int control, const char *from, const char *to)
{
    struct ifreq flags = {0}, change = {0};
    snprintf(flags.ifr_name, sizeof flags.ifr_name, "%s", from);
    if (ioctl(control, SIOCGIFFLAGS, &flags) < 0) {
        return false;
    }
    struct ifreq down = flags;
    down.ifr_flags = (short)(down.ifr_flags & ~IFF_UP);
    snprintf(change.ifr_name, sizeof change.ifr_name, "%s", from);
    snprintf(change.ifr_newname, sizeof change.ifr_newname, "%s", to);
    const bool renamed = ioctl(control, SIOCSIFFLAGS, &down) == 0 && ioctl(control, SIOCSIFNAME, &change) == 0;
    const int reason = errno;
    snprintf(flags.ifr_name, sizeof flags.ifr_name, "%s", renamed ? to : from);
    if (ioctl(control, SIOCSIFFLAGS, &flags) < 0) {
        return false;
    }
    errno = reason;
    return renamed;
}

/* A NIC that the guest lacks has been removed since the start. */
static int configure_nic(int control, json_t *network, const json_t *nic, struct error *err)
{
    const char *current = find_interface(network, helper__text(nic, "hwaddr")), *name = helper__text(nic, "name");
    struct ifreq mtu = {.ifr_mtu = (int)helper__number(nic, "mtu", 0)};
    if (current == NULL) {
        return STATUS_OK;
    }
    snprintf(mtu.ifr_name, sizeof mtu.ifr_name, "%s", current);
    if (mtu.ifr_mtu > 0 && ioctl(control, SIOCSIFMTU, &mtu) < 0) {
        return error_errno(err, errno, "Failed to set the MTU of %s", current);
    }
    if (!str_empty(name) && !str_eq(name, current) && !rename_interface(control, current, name)) {
        return error_errno(err, errno, "Failed to rename %s to %s", current, name);
    }
    return STATUS_OK;
}

static int configure_nics(const json_t *nics, struct error *err)
{
    const int control = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (control < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    json_t *network = json_object();
    int status = interfaces_read(network, err);
    for (size_t i = 0; i < json_array_size(nics); i++) {
        if (configure_nic(control, network, json_array_get(nics, i), err) != STATUS_OK) {
            status = (int)err->code;
        }
    }
    json_decref(network);
    close(control);
    return status;
}

/* ---- the service ---- */

static void add_fault(json_t *faults, const char *name, const struct error *fault)
{
    char *text = file_name_to_text(fault->text);
    json_object_set_new(faults, name, json_string(text));
    free(text);
}

static void change_shares(const json_t *shares, int (*change)(const json_t *share, struct error *err), json_t *faults)
{
    for (size_t i = 0; i < json_array_size(shares); i++) {
        struct error fault = ERROR_INIT;
        if (change(json_array_get(shares, i), &fault) != STATUS_OK) {
            char *name = xasprintf(FAULT_DEVICE "%s", helper__text(json_array_get(shares, i), "device"));
            add_fault(faults, name, &fault);
            free(name);
        }
    }
}

/* The host gets the answer first, because the shutdown ends the agent. */
static void answer_and_reboot(const struct agent_call *call, json_t *answer)
{
    static const char *const reboot[] = {"reboot", NULL};
    struct error err = ERROR_INIT;
    json_object_set_new(answer, "reboots", json_true());
    if (lines_send(call->control->fd, answer, AGENT_NO_TIMEOUT)) {
        json_decref(lines_wait(call->control)); /* until the host has closed the stream */
    }
    if (setup__run(reboot, &err) != STATUS_OK) {
        log_warn("agent.reboot", "error=\"%s\"", err.text);
    }
    _exit(0);
}

int setup__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    const json_t *nics = json_object_get(call->request, "nics");
    json_t *faults = json_object();
    struct error fault = ERROR_INIT;
    bool reboots = false;
    json_object_set_new(answer, "faults", faults);
    if (templates__write_all(json_object_get(call->request, "templates"), &reboots, &fault) != STATUS_OK) {
        add_fault(faults, FAULT_TEMPLATES, &fault);
    } else if (reboots) {
        answer_and_reboot(call, answer);
    }
    if (json_array_size(nics) > 0 && configure_nics(nics, &fault) != STATUS_OK) {
        add_fault(faults, FAULT_NICS, &fault);
    }
    change_shares(json_object_get(call->request, "unmount"), shares__unmount, faults);
    change_shares(json_object_get(call->request, "mount"), shares__mount, faults);
    return STATUS_OK;
}
