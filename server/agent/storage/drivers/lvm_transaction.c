/* Completes an interrupted creation in a thin pool. LVM records the new volume, has the kernel create it, and then
 * advances the kernel's transaction ID. After an interruption before that last step, it repeats the creation with each
 * later change of the pool. For a snapshot, that fails with "File exists". Any thread. */
#include "lvm.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define TARGET " thin-pool "

/* Returns -1 if the pool is not active or has failed. */
static int64_t kernel_transaction(const char *device)
{
    struct buf out = {0};
    const bool answered = RUN(&out, ERROR_IGNORED, "dmsetup", "status", device) == STATUS_OK && out.data != NULL;
    const char *target = answered ? strstr(out.data, TARGET) : NULL;
    char *end = NULL;
    const int64_t id = target != NULL ? strtoll(target + strlen(TARGET), &end, 10) : -1;
    const bool valid = target != NULL && *end == ' ';
    buf_free(&out);
    return valid ? id : -1;
}

/* A volume can be activated only if the kernel has it. */
static bool has_created_volume(const char *group, const char *thin, int64_t transaction)
{
    struct buf out = {0};
    char *selection = xasprintf("pool_lv=\"%s\" && lv_name=~\"^covey-\" && transaction_id=%" PRId64, thin, transaction);
    const bool created =
        RUN(NULL, ERROR_IGNORED, "lvchange", "--activate", "y", "--select", selection, group) == STATUS_OK &&
        RUN(&out, ERROR_IGNORED, "lvs", "--noheadings", "-o", "lv_name", "--select", selection, group) == STATUS_OK &&
        out.data != NULL && strstr(out.data, "covey-") != NULL;
    buf_free(&out);
    free(selection);
    return created;
}

/* The kernel refuses this if LVM has advanced the ID meanwhile. */
static void advance_transaction(const char *device, int64_t transaction)
{
    struct error err = ERROR_INIT;
    char *message = xasprintf("set_transaction_id %" PRId64 " %" PRId64, transaction, transaction + 1);
    const int status = RUN(NULL, &err, "dmsetup", "message", device, "0", message);
    log_warn("pool.transaction", "device=%s text=\"%s\"", device,
             status == STATUS_OK ? "completed an interrupted creation" : err.text);
    free(message);
}

void lvm__complete_transaction(const struct pool *pool)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    if (thin == NULL) {
        return;
    }
    char *name = xasprintf("%s/%s", group, thin), *path = lvm__report("lvs", "lv_dm_path", name),
         *device = xasprintf("%s-tpool", str_prefix(path, "/dev/mapper/") ? path + strlen("/dev/mapper/") : path),
         *recorded = lvm__report("lvs", "transaction_id", name);
    const int64_t transaction = kernel_transaction(device);
    if (transaction >= 0 && strtoll(recorded, NULL, 10) == transaction + 1 &&
        has_created_volume(group, thin, transaction)) {
        advance_transaction(device, transaction);
    }
    free(recorded);
    free(device);
    free(path);
    free(name);
}
