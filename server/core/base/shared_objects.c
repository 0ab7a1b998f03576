/* See shared_objects.h. */
#include "shared_objects.h"

#include "project.h"
#include "proto/core/hint.h"
#include "proto/rpc/roles.h"

const struct shared_kind shared_images = {"features.images", "images"};
const struct shared_kind shared_profiles = {"features.profiles", "profiles"};
const struct shared_kind shared_volumes = {"features.storage.volumes", "volumes"};

bool shared_objects_are_writable(const struct caller *caller)
{
    return !caller->restricted || rpc_role_in(caller, default_project) >= RPC_ROLE_OPERATOR;
}

int shared_objects_refuse(const struct shared_kind *kind, const char *project, struct error *err)
{
    error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                  "not authorized; the project \"%s\" shares the %s of \"default\", which are read-only for it",
                  project, kind->plural);
    return error_hint(err, "an administrator can do this, or create a project with %s=true", kind->feature);
}

int shared_objects_check_writer(struct sql *sql, const struct caller *caller, const struct shared_kind *kind,
                                const char *project, struct error *err)
{
    int64_t id = 0, owner = 0;
    if (shared_objects_are_writable(caller)) {
        return STATUS_OK;
    }
    if (project_id(sql, project, &id, err) != STATUS_OK ||
        project_using(sql, project, kind->feature, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    return owner == id ? STATUS_OK : shared_objects_refuse(kind, project, err);
}
