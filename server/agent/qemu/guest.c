/* Gives a machine its agent, and tells the supervisor what the agent must set up. See guest.h. */
#include "guest.h"

#include "proto/core/passing.h"
#include "proto/core/program.h"
#include "server/agent/devices/devices.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/machine/guest_commands.h"
#include "server/model/keys/key_table.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { SHARED_FILE_BYTES_MAX = 32 << 20 }; /* the loaders copy the share into 50 MB of memory */

/* ---- the share ---- */

static int copy_program(const char *name, const char *target, struct error *err)
{
    char *source = program_find(name, err);
    if (source == NULL) {
        return (int)err->code;
    }
    struct buf data = {0};
    int status = file_read(source, SHARED_FILE_BYTES_MAX, &data, err);
    if (status == STATUS_OK) {
        status = file_write_passing(target, data.data, data.len, 0755, err);
    }
    if (status == STATUS_OK && chmod(target, 0755) < 0) {
        status = error_errno(err, errno, "Failed to set the mode of %s", target);
    }
    buf_free(&data);
    free(source);
    return status;
}

/* The images' loaders run a program of one of these names. */
int guest_agent__fill_share(const char *share, struct error *err)
{
    char *lxd = xasprintf("%s/lxd-agent", share), *incus = xasprintf("%s/incus-agent", share);
    char *installer = xasprintf("%s/install.sh", share);
    int status = copy_program("covey-agent", lxd, err);
    if (status == STATUS_OK && link(lxd, incus) < 0) {
        status = error_errno(err, errno, "Failed to create %s", incus);
    }
    if (status == STATUS_OK) {
        status = copy_program("covey-agent-install", installer, err);
    }
    free(installer);
    free(incus);
    free(lxd);
    return status;
}

/* ---- the setup ---- */

static bool is_enabled(const InstanceSpec *spec, const char *key)
{
    return key_bool(&instance_keys, key, config__get(spec, key));
}

/* The guest does not learn the share's source. */
static json_t *describe_share(const json_t *part)
{
    return json_pack("{s:s, s:s, s:s, s:b, s:s}", "device", part_text(part, "device"), "tag", part_text(part, "tag"),
                     "path", part_text(part, "path"), "readonly", json_is_true(json_object_get(part, "readonly")),
                     "options", part_text(part, "options"));
}

static json_t *describe_nic(const json_t *part)
{
    return json_pack("{s:s, s:s, s:I}", "hwaddr", part_text(part, "hwaddr"), "name", part_text(part, "name"), "mtu",
                     (json_int_t)strtoll(part_text(part, "mtu"), NULL, 10));
}

void guest_agent__configure(const struct runtime_start *start, struct qemu_plan *plan)
{
    const struct device_view *view = start->view;
    json_t *nics = json_array(), *mount = json_array();
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        const json_t *part = json_array_get(view->parts, i);
        if (str_eq(part_text(part, "kind"), "share")) {
            json_array_append_new(mount, describe_share(part));
        } else if (parts__kind(part) == &nic_part && is_enabled(view->spec, "agent.nic_config")) {
            json_array_append_new(nics, describe_nic(part));
        }
    }
    json_object_set_new(plan->description, "guest",
                        json_pack("{s:o, s:o, s:s+, s:b, s:b}", "nics", nics, "mount", mount, "api_directory",
                                  view->host->state_dir, "/" GUEST_FOLDER, "socket",
                                  is_enabled(view->spec, "security.devlxd"), "metrics",
                                  is_enabled(view->spec, "security.agent.metrics")));
}

int guest_agent__set_mount(struct host *host, const char *key, const json_t *part, bool attach, struct error *err)
{
    json_t *request =
        json_pack("{s:s, s:o, s:b}", "command", GUEST_COMMAND_MOUNT, "share", describe_share(part), "attach", attach);
    if (qemu__call(host, key, request, -1, GUEST_CHANGE_MS_MAX + QEMU_CALL_MS_MAX, NULL, err) != STATUS_OK) {
        return error_prefix(err, "Failed to %s device \"%s\" in the guest", attach ? "mount" : "unmount",
                            part_text(part, "device"));
    }
    return STATUS_OK;
}

int guest_agent__set_socket(struct host *host, const char *key, int64_t init_pid, const InstanceSpec *spec,
                            struct error *err)
{
    json_t *request =
        json_pack("{s:s, s:b}", "command", GUEST_COMMAND_SOCKET, "socket", is_enabled(spec, "security.devlxd"));
    return qemu__call(host, key, request, -1, GUEST_CHANGE_MS_MAX + QEMU_CALL_MS_MAX, NULL, err);
}
