/* Where a new instance comes from: finding an image record. Inside a transaction. */
#ifndef COVEY_SERVER_INSTANCES_SOURCE_H
#define COVEY_SERVER_INSTANCES_SOURCE_H

#include "instance.h"

struct image_record {
    int64_t id;
    char fingerprint[65];
    enum instance_type type;
    const char *architecture;
    struct settings properties;
    int64_t *profile_ids;
    size_t profile_count;
    bool has_profiles; /* the list is for instances of this project, also when it is empty */
};
/* By alias, fingerprint (prefix) or properties; texts of spec/api.md 7.4. `project` is the instance's; the image is looked up there unless the source names another. */
int image_find(struct sql *sql, int64_t project, const Covey__V1__InstanceSource *source, struct arena *arena, struct image_record *out, struct error *err);
/* Refuses an image or an original, named by `what`, whose type is not the instance's. */
int source_check_type(const char *what, enum instance_type source, enum instance_type instance, struct error *err);
/* A made-up name: two words and "-". */
void name_make(char *out, size_t size);

#endif
