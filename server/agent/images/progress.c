/* Reports the progress of an image that a helper is publishing or downloading. */
#include "images.h"
#include "server/agent/system/limits.h"
#include "server/model/instances/instance_type.h"
#include <errno.h>
#include <poll.h>
#include <unistd.h>

typedef Covey__Internal__V1__ImageProgress Progress;
typedef Covey__Internal__V1__ImageFacts Facts;
typedef Covey__Internal__V1__ImageFacts__PropertiesEntry Property;

static int send_progress(struct rpc_call *call, int64_t bytes, int64_t *due_ms, struct error *err)
{
    Progress progress = COVEY__INTERNAL__V1__IMAGE_PROGRESS__INIT;
    int64_t now = time_mono_ms();
    if (rpc_call_cancelled(call))
        return error_set(err, STATUS_CANCELLED, "The image transfer was cancelled");
    if (now < *due_ms)
        return STATUS_OK;
    *due_ms = now + IMAGE_PROGRESS_MS;
    progress.bytes = bytes;
    return rpc_send(call, &progress.base, err);
}

ssize_t images__read(struct rpc_call *call, int pipe, void *data, size_t size, struct images_progress *progress,
                     struct error *err)
{
    for (;;) {
        struct pollfd ready = {pipe, POLLIN, 0};
        int count = poll(&ready, 1, IMAGE_PROGRESS_MS);
        if (send_progress(call, progress->bytes, &progress->due_ms, err))
            return -1;
        ssize_t n = count > 0 ? read(pipe, data, size) : -1;
        if (n >= 0) {
            progress->bytes += n;
            return n;
        }
        if (count != 0 && errno != EINTR) {
            error_errno(err, errno, "Failed to read the image");
            return -1;
        }
    }
}

int images__tell_made(struct rpc_call *call, const struct host_image_info *info, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    Progress progress = COVEY__INTERNAL__V1__IMAGE_PROGRESS__INIT;
    Facts facts = COVEY__INTERNAL__V1__IMAGE_FACTS__INIT;
    facts.fingerprint = (char *)(uintptr_t)info->fingerprint;
    facts.size = info->size;
    facts.type = (char *)instance_type_name(info->machine ? INSTANCE_TYPE_MACHINE : INSTANCE_TYPE_CONTAINER);
    facts.architecture = info->architecture;
    facts.filename = info->filename;
    facts.created_at = info->creation_date;
    facts.expires_at = info->expiry_date;
    facts.properties = arena_alloc(arena, (info->property_count + 1) * sizeof(void *));
    for (size_t i = 0; i < info->property_count; i++) {
        Property *property = arena_alloc(arena, sizeof(*property));
        covey__internal__v1__image_facts__properties_entry__init(property);
        property->key = info->properties[i].key;
        property->value = info->properties[i].value;
        facts.properties[facts.n_properties++] = property;
    }
    progress.bytes = info->size;
    progress.made = &facts;
    return rpc_send(call, &progress.base, err);
}
