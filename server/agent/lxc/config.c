/* The liblxc configuration of a container from its expanded config and devices; what surrounds its processes stands here, limits, keys and devices in files
 * of their own. Reads the host a little, writes nothing. What this version cannot apply is refused by name, never left out. Values go into a file of lines,
 * so line breaks are refused. */
#include "config.h"

#include "config_build.h"
#include "seccomp.h"
#include "server/agent/devices/devices.h"
#include "server/agent/system/limits.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Adds one line; `what` names the origin of its value for the error. */
int config__line(struct config_builder *b, const char *what, struct error *err, const char *fmt, ...)
{
    va_list args;
    char *text = NULL;
    va_start(args, fmt);
    int n = vasprintf(&text, fmt, args);
    va_end(args);
    if (n < 0)
        core_oom();
    bool bad = n > HOST_CONFIG_VALUE_MAX || strpbrk(text, "\r\n");
    if (!bad)
        buf_printf(b->out, "%s\n", text);
    free(text);
    return bad ? error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for \"%s\": it is too long or has line breaks", what) : STATUS_OK;
}

static int basics(struct config_builder *b, struct error *err)
{
    CONFIG_LINE("name", "lxc.uts.name = %s", b->spec->name);
    CONFIG_LINE("pool", "lxc.rootfs.path = dir:%s", b->paths->rootfs);
    CONFIG_LINE("name", "lxc.log.file = %s/lxc.log", b->paths->log_dir);
    CONFIG_LINE("name", "lxc.log.level = WARN");
    CONFIG_LINE("name", "lxc.console.logfile = %s/console.log", b->paths->log_dir);
    /* No ring buffer: liblxc would replace the log with it at each stop, and lose the output of earlier runs. */
    CONFIG_LINE("name", "lxc.console.size = 8MB"); /* a fallback: the instance helper rotates sooner (console_log.c) */
    CONFIG_LINE("name", "lxc.console.rotate = 1");
    CONFIG_LINE("name", "lxc.tty.max = 0");
    CONFIG_LINE("name", "lxc.pty.max = 1024");
    CONFIG_LINE("name", "lxc.autodev = 1");
    CONFIG_LINE("name", "lxc.init.cmd = /sbin/init");
    if (b->paths->seccomp)
        CONFIG_LINE("name", "lxc.seccomp.profile = %s", b->paths->seccomp);
    if (b->paths->syscalls)
        CONFIG_LINE("name", "lxc.seccomp.notify.proxy = unix:%s", b->paths->syscalls);
    if (seccomp__denies_compat(b->spec))
        CONFIG_LINE("name", "lxc.seccomp.allow_nesting = 1"); /* the start has a filter of its own by then */
    for (size_t i = 0; i < b->paths->ids->count; i++) {
        const struct id_range *range = &b->paths->ids->items[i];
        CONFIG_LINE("raw.idmap", "lxc.idmap = %c %lld %lld %lld", range->group ? 'g' : 'u', (long long)range->inside, (long long)range->host, (long long)range->size);
    }
    return STATUS_OK;
}

int config__build(struct device_view *view, const struct config_paths *paths, struct buf *text, struct error *err)
{
    struct error local = ERROR_INIT;
    const InstanceSpec *spec = view->spec;
    struct config_builder b = {.host = view->host, .spec = spec, .paths = paths, .out = text, .view = view, .arena = view->arena,
                        .privileged = config__bool(spec, "security.privileged"), .nesting = config__bool(spec, "security.nesting")};
    const char *raw = config__get(b.spec, "raw.lxc");
    int rc = basics(&b, &local);
    if (!rc)
        rc = config__confinement(&b, &local);
    if (!rc)
        rc = config__system(&b, &local);
    if (!rc)
        rc = config__application(&b, &local);
    if (!rc)
        rc = config__limits(&b, &local);
    if (!rc)
        rc = config__keys(&b, &local);
    if (!rc)
        rc = config__guest_socket(&b, &local);
    if (!rc)
        rc = config__device_lines(&b, &local);
    if (!rc)
        rc = config__root_access(&b, &local);
    if (!rc && raw)
        rc = config__raw_lines(&b, raw, &local);
    if (rc)
        *err = local;
    return rc;
}
