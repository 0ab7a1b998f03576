/* See rebuild_options.h. */
#include "rebuild_options.h"

#include "covey/internal/v1/application.call.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/agents.h"
#include "server/core/base/project.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/images/images.h"
#include "server/services/instances/create/create.h"

#include <stdlib.h>

bool rebuild_is_remote(const Covey__V1__InstanceSource *source)
{
    return source != NULL && source_find(source) == &source_remote_image;
}

char *rebuild_options_write(const Covey__V1__RebuildInstanceRequest *request, struct arena *arena)
{
    const char *image_project = request->source != NULL ? request->source->project : "";
    const bool other_project =
        !str_empty(image_project) && !str_eq(image_project, project_or_default(request->project));
    if (!request->discard_data && !request->prepare && !rebuild_is_remote(request->source) && !other_project) {
        return NULL;
    }
    uint8_t *packed = arena_alloc(arena, covey__v1__rebuild_instance_request__get_packed_size(request));
    char *encoded = base64_encode(packed, covey__v1__rebuild_instance_request__pack(request, packed));
    char *text = arena_strdup(arena, encoded);
    free(encoded);
    return text;
}

const Covey__V1__RebuildInstanceRequest *rebuild_options_read(const char *text, struct arena *arena, struct error *err)
{
    size_t length = 0;
    uint8_t *packed = text != NULL ? base64_decode(text, &length) : NULL;
    const Covey__V1__RebuildInstanceRequest *request =
        text == NULL || packed != NULL ? covey__v1__rebuild_instance_request__unpack(&arena->allocator, length, packed)
                                       : NULL;
    free(packed);
    if (request == NULL) {
        error_set(err, STATUS_INTERNAL, "The stored request of a rebuild is invalid");
    }
    return request;
}

int rebuild_download(struct op *op, const struct instance *instance, const Covey__V1__InstanceSource *source,
                     const char **fingerprint, struct error *err)
{
    if (!rebuild_is_remote(source)) {
        return STATUS_OK;
    }
    Covey__V1__ImageSource image;
    char *found = arena_alloc(op_arena(op), sizeof(char[65]));
    instance_image_source(source, &image);
    image.image_type = (char *)instance_type_name(instance->type);
    const struct image_wish wish = {.project = instance->project,
                                    .source = &image,
                                    .member = image_member(instance->member),
                                    .cached = true,
                                    .newest = true};
    *fingerprint = found;
    return image_bring(op, &wish, found, err);
}

int rebuild_check_data(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                       struct error *err)
{
    Covey__V1__StringList *paths = NULL;
    if (settings_get(&instance->own.config, OCI_INSTANCE_KEY) == NULL) {
        return STATUS_OK;
    }
    if (application_agent_find_volume_data(to_agent(instance->member, op_arena(op), INSTANCE_CREATE_MS), spec, &paths,
                                           err) != STATUS_OK) {
        return error_prefix(err, "Failed to look for the application's data");
    }
    const char *list = "";
    for (size_t i = 0; i < paths->n_values; i++) {
        list = arena_printf(op_arena(op), "%s%s%s", list, i > 0 ? ", " : "", paths->values[i]);
    }
    if (paths->n_values == 0) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "A rebuild would delete the data in %.300s: move it from the root disk to a volume", list);
    return error_offer(err, OPTION_DISCARD_DATA, "[, or pass {}]. Attaching a volume there only hides the data");
}
