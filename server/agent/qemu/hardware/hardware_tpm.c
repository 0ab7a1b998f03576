/* The TPM of a virtual machine. swtpm serves it, and keeps its state in the root volume. */
#include "hardware_parts.h"
#include <stdlib.h>

int machine_tpm__describe(struct device_view *view, const struct device *device, struct error *err)
{
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        if (parts__kind(json_array_get(view->parts, i)) == &machine_tpm_part) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Failed to start device \"%s\": A virtual machine can have only one TPM", device->name);
        }
    }
    const char *state = tpms__state(view, device, err);
    if (state == NULL) {
        return (int)err->code;
    }
    return hardware__add_fixed(
        view, json_pack("{s:s, s:s, s:s}", "device", device->name, "kind", machine_tpm_part.name, "state", state), err);
}

void machine_tpm__plan(const struct part_owner *owner, const json_t *part, struct qemu_plan *plan)
{
    char *socket = hardware__file(owner, part, "sock");
    qemu__add_option(plan, "-chardev", "socket,id=tpm,fd=%d", qemu__add_descriptor(plan, socket, "connect"));
    qemu__add_option(plan, "-tpmdev", "emulator,id=tpm,chardev=tpm");
    qemu__add_option(plan, "-device", "tpm-crb,tpmdev=tpm");
    free(socket);
}

static int start_tpm(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return hardware__start_server(owner, part, "serve-tpm", err);
}

const struct part_kind machine_tpm_part = {.name = "swtpm",
                                           .by_start = true,
                                           .attach = hardware__refuse_change,
                                           .detach = hardware__refuse_change,
                                           .ended = hardware__stop_server,
                                           .prepare = start_tpm,
                                           .find_fault = hardware__find_server_fault};
