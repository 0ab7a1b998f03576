/* The one check that every way of creating or changing an image passes: upload, push, download, copy, publish, refresh
 * and update. Handlers pass it before any data is transferred, and again in the transaction that stores the record. */
#ifndef COVEY_SERVER_IMAGES_ADMISSION_H
#define COVEY_SERVER_IMAGES_ADMISSION_H

#include "images.h"

enum { IMAGE_PROFILES_MAX = 1024 };

/* What a request sets; fields that it leaves alone are 0. */
struct image_admission {
    const char *project;
    const char *filename;
    const void *properties; /* the entries of a map<string, string> field */
    size_t property_count;
    Covey__V1__ImageAlias *const *aliases;
    size_t alias_count;
    char *const *profiles;
    size_t profile_count;
    const Google__Protobuf__Timestamp *expires_at;
    int64_t size;         /* bytes that a new image adds to the project; 0 while they are not known */
    const char *replaces; /* fingerprint of an image that is removed afterwards, whose bytes become free */
    bool is_cached;       /* the new image is downloaded for an instance */
};

/* What a CreateImage request sets. */
struct image_admission image_admission_of(const Covey__V1__CreateImageRequest *request);

/* Inside a transaction, before the image's rows are written. Checks, in this order: sizes and counts, validity, the
 * profiles of the project, and limits.disk. Projects have no restricted.* keys for images, and images have no
 * protected keys. */
int image_admit(struct sql *sql, const struct image_admission *admission, struct error *err);

/* Finds the project that shares the images of another, and for which the new image is cached there; 0 if none. A newer
 * version keeps that of the image that it replaces. */
int image_cached_for(struct sql *sql, const struct image_admission *admission, int64_t *project, struct error *err);

/* The steps of image_admit() that need no database, for handlers to call before they start a transaction. */
int image_admit_values(const struct image_admission *in, struct error *err);

/* The refusal of an image that is larger than `bytes_left`; STATUS_OK for one that fits. */
int image_check_fits(int64_t size, int64_t bytes_left, struct error *err);

#endif
