/* QEMU's AppArmor profile. QEMU's root directory limits the files that it can name, and those that it gets as
 * descriptors have arbitrary paths. The profile therefore forbids the rest: capabilities, other programs, mounts,
 * raw sockets, and access to other processes. Profiles are named by their text, so all machines without
 * raw.apparmor share one, which is loaded once for each boot of the host. */
#include "machine.h"
#include "server/agent/devices/devices.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/tools.h"
#include <stdlib.h>
#include <string.h>

enum { PROFILES_BYTES_MAX = 16 << 20 };

char *machine_apparmor__profile(const char *name, const char *extra)
{
    return xasprintf("profile %s flags=(attach_disconnected, mediate_deleted) {\n"
                     "  /{usr,bin,lib,lib64}/** rm,\n"
                     "  /usr/{,local/}bin/qemu-system-x86_64 ix,\n"
                     "  /** rwk,\n"
                     "  / rw,\n" /* the name of memory on huge pages */
                     "  deny /{usr,sys}/** w,\n"
                     "  deny /proc/{sys/**,sysrq-trigger} w,\n"
                     "  unix,\n"
                     "  network unix,\n"
                     "  network netlink raw,\n" /* libusb listens to udev */
                     "  network inet dgram,\n"  /* queries about interfaces */
                     "  network inet stream,\n" /* only the supervisor's sockets for Ceph lead anywhere */
                     "  network inet6 stream,\n"
                     "  signal (receive),\n"
                     "  signal (send) peer=%s,\n"
                     "  ptrace (readby, tracedby),\n"
                     "%s\n"
                     "}\n",
                     name, name, extra != NULL ? extra : "");
}

static bool is_loaded(const char *name)
{
    struct buf text = {0};
    const bool loaded =
        file_read("/sys/kernel/security/apparmor/profiles", PROFILES_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK &&
        text.data != NULL && strstr(text.data, name) != NULL;
    buf_free(&text);
    return loaded;
}

static int run_parser(const char *option, const char *name, const char *extra, struct error *err)
{
    const char *const argv[] = {"apparmor_parser", option, "--skip-cache", "--quiet", NULL};
    char *profile = machine_apparmor__profile(name, extra);
    const int status = tool__run(argv, profile, NULL, err);
    free(profile);
    return status;
}

int machine_apparmor__load(const struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    if (start->view->host->kernel.apparmor != APPARMOR_ON) {
        return STATUS_OK;
    }
    const char *extra = config__get(start->view->spec, "raw.apparmor");
    char digest[65], *text = machine_apparmor__profile("covey-qemu", extra);
    sha256_hex(text, strlen(text), digest);
    free(text);
    const char *name = arena_printf(start->view->arena, "covey-qemu-%.16s", digest);
    if (!is_loaded(name) && run_parser("--replace", name, extra, err) != STATUS_OK) {
        return error_prefix(err, "Failed to load QEMU's AppArmor profile");
    }
    json_object_set_new(plan->description, "apparmor", json_string(name));
    return STATUS_OK;
}

int machine_apparmor__validate(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const char *extra = config__get(spec, "raw.apparmor");
    if (extra == NULL) {
        return STATUS_OK;
    }
    if (host->kernel.apparmor != APPARMOR_ON) { /* everything is allowed anyway */
        return strstr(extra, "deny") == NULL
                   ? STATUS_OK
                   : error_set(err, STATUS_FAILED_PRECONDITION,
                               "Cannot apply raw.apparmor: this host has no AppArmor, which a deny rule needs");
    }
    if (run_parser("--skip-kernel-load", "covey-qemu", extra, err) != STATUS_OK) {
        err->code = STATUS_INVALID_ARGUMENT;
        return error_prefix(err, "Invalid raw.apparmor");
    }
    return STATUS_OK;
}
