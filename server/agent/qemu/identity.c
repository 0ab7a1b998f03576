/* What SMBIOS tells a guest about its machine. */
#include "server/agent/devices/devices.h"
#include "server/agent/qemu/state/layout.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_identity.h"

bool identity__is_generic(const struct runtime_start *start)
{
    return str_eq(layout__key(start, MACHINE_PLATFORM_KEY), "generic");
}

/* In QEMU's options, a comma stands for itself if it is doubled. */
static void add_field(struct buf *option, const char *field, const char *value)
{
    buf_printf(option, ",%s=", field);
    for (const char *c = value; *c != '\0'; c++) {
        buf_add(option, c, 1);
        if (*c == ',') {
            buf_add(option, c, 1);
        }
    }
}

static void add_system_information(const struct runtime_start *start, struct qemu_plan *plan)
{
    struct buf option = {0};
    const char *fields = MACHINE_SMBIOS_FIELDS;
    for (char field[WORD_BYTES_MAX]; words_next(&fields, field);) {
        const char *value = layout__key(start, arena_printf(start->view->arena, MACHINE_SMBIOS_PREFIX "%s", field));
        if (!str_empty(value)) {
            add_field(&option, field, value);
        }
    }
    if (option.len > 0) {
        qemu__add_option(plan, "-smbios", "type=1%s", option.data);
    }
    buf_free(&option);
}

void identity__configure(const struct runtime_start *start, struct qemu_plan *plan)
{
    const char *uuid = config__get(start->view->spec, MACHINE_SMBIOS_UUID_KEY);
    if (!uuid_valid(uuid)) {
        uuid = config__get(start->view->spec, "volatile.uuid");
    }
    if (uuid_valid(uuid)) {
        qemu__add_option(plan, "-uuid", "%s", uuid);
    }
    add_system_information(start, plan);
    if (!identity__is_generic(start)) { /* Loaders and cloud-init recognize LXD by the board's name. */
        qemu__add_option(plan, "-smbios", "type=2,manufacturer=covey,product=LXD");
    }
}
