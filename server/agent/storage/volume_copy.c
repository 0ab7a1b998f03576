/* Copies a volume file by file, for drivers that cannot clone. One helper packs the source into a pipe, and another
 * unpacks it. Both have only the privileges of the container's root. Uses the calling thread and one more. */
#include "idmaps.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/worker.h"
#include "volumes.h"
#include <unistd.h>

static int copy_through_pipe(struct host *host, const char *from, const char *to, const struct id_ranges *ids,
                             bool more, bool without_disk, struct error *err)
{
    struct worker packer;
    struct error why = ERROR_INIT;
    json_t *in = json_pack("{s:s, s:I, s:b}", "volume", from, "size", (json_int_t)host->map.size, "without_disk",
                           without_disk),
           *packed = NULL, *made = NULL;
    if (worker__start(&packer, host, "pack", in, true, err))
        return err->code;
    json_t *stream =
        json_sprintf("/proc/%d/fd/%d", (int)getpid(), packer.ours); /* the second helper reads the pipe directly */
    int status = host__helper(host, "restore",
                              json_pack("{s:s, s:o, s:o, s:b, s:b}", "target", to, "ids", id_ranges_json(ids), "stream",
                                        stream, "open", (int)more, "unflushed", without_disk),
                              HELPER_TRANSFER_MS_MAX, &made, err);
    int ended = worker__end(&packer, &packed, &why);
    /* UNAVAILABLE means that the reader exited, and its error is the cause */
    if (ended && (!status || ended != STATUS_UNAVAILABLE)) {
        *err = why;
        status = ended;
    }
    if (!status && (!json_equal(json_object_get(made, "entries"), json_object_get(packed, "entries")) ||
                    !json_equal(json_object_get(made, "bytes"), json_object_get(packed, "bytes"))))
        status = error_set(err, STATUS_DATA_LOSS, "The copy of the volume is incomplete");
    json_decref(made);
    json_decref(packed);
    return status;
}

static int copy_with_ids(struct host *host, const char *from, const char *to, const struct id_ranges *ids, bool more,
                         bool without_disk, struct error *err)
{
    struct id_ranges same = {0};
    if (ids == NULL && id_ranges_of_volume(from, host->map.size, &same, err) != STATUS_OK) {
        return (int)err->code;
    }
    ids = ids != NULL ? ids : &same;
    int status = copy_through_pipe(host, from, to, ids, more, without_disk, err);
    if (status == STATUS_OK) {
        status = idmap__record(host, to, ids, err);
    }
    id_ranges_free(&same);
    return status;
}

int volumes__copy_files(struct host *host, const char *from, const char *to, const struct id_ranges *ids, bool more,
                        struct error *err)
{
    return copy_with_ids(host, from, to, ids, more, false, err);
}

int volumes__copy_beside_disk(struct host *host, const char *from, const char *to, const struct id_ranges *ids,
                              struct error *err)
{
    return copy_with_ids(host, from, to, ids, false, true, err);
}
