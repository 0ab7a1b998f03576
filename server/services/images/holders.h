/* Which members have the file of an image, and what is asked of them. */
#ifndef COVEY_SERVER_IMAGES_HOLDERS_H
#define COVEY_SERVER_IMAGES_HOLDERS_H

#include "images.h"

#define IMAGE_LOCK "Image" /* names.h: one thread per fingerprint changes rows and files together */

struct holders {
    const char *fingerprint;
    int64_t records; /* image rows of all projects */
    uint64_t members[IMAGE_HOLDERS_MAX];
    size_t count;
};

int image_holders_read(const char *fingerprint, struct holders *out, struct error *err);
bool image_holds(const struct holders *in, uint64_t member);
/* Records that the member has the file; STATUS_NOT_FOUND when no project has the image. */
int image_hold(const char *fingerprint, uint64_t member, struct error *err);
int image_file_remove(const char *fingerprint, uint64_t member, struct error *err);
/* What is unpacked of it in pools that all members see. */
int image_unpacked_remove(const char *fingerprint, struct error *err);
/* The member gets the file from one of the addresses; without any it only says whether it has it. */
int image_file_fetch(const char *fingerprint, uint64_t member, char **addresses, size_t count, struct error *err);

/* keep.c */
int image_record(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err,
                 void *ud);
void image_keep_register(void); /* its operation kinds */

#endif
