/* Which members hold the file of an image, and the calls that fetch and remove it. */
#ifndef COVEY_SERVER_IMAGES_HOLDERS_H
#define COVEY_SERVER_IMAGES_HOLDERS_H

#include "images.h"

#define IMAGE_LOCK "Image" /* for name_lock(): rows and files of a fingerprint change together */
#define IMAGE_UNAVAILABLE "Image not available on any online node"

struct op;

struct holders {
    const char *fingerprint;
    int64_t records; /* image rows of all projects */
    uint64_t members[IMAGE_HOLDERS_MAX];
    size_t count;
};

int image_holders_read(const char *fingerprint, struct holders *out, struct error *err);
/* The same without the offline members, in the order in which to try them. */
int image_holders_read_online(const char *fingerprint, struct holders *out, struct error *err);
/* Whether a member confirms that it has the file. An empty fingerprint is not available. */
int image_is_available(const char *fingerprint, bool *available, struct error *err);
void image_members_shuffle(uint64_t *members, size_t count);
bool image_holds(const struct holders *in, uint64_t member);
/* Records that the member has the file; STATUS_NOT_FOUND when no project has the image. */
int image_hold(const char *fingerprint, uint64_t member, struct error *err);
int image_file_remove(const char *fingerprint, uint64_t member, struct error *err);
/* NOT_FOUND unless the member has the file. */
int image_file_check(const char *fingerprint, uint64_t member, struct error *err);
/* Has the member fetch the file from the other holders that are online. The cancellation of `op`, which may be NULL,
 * ends that. */
int image_file_copy(struct op *op, const struct holders *holders, uint64_t member, struct error *err);

/* watch.c; on the leader */
/* Requests a synchronization for the time when every online member answers. */
void images_defer_copies(void);

/* keep.c */
Internal_Images_RegisterImage image_record;
void image_keep_register(void); /* registers the operation kinds */

#endif
