/* The image files of this member, for the daemon's upload and export code. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_IMAGES_IMAGE_FILES_H
#define COVEY_SERVER_AGENT_IMAGES_IMAGE_FILES_H

#include "server/agent/system/specs.h"

enum { HOST_FINGERPRINT_SIZE = 65 };

struct host_property {
    char *key;
    char *value;
};

/* Owns its strings; release it with host_image_info_free(). */
struct host_image_info {
    char fingerprint[HOST_FINGERPRINT_SIZE];
    int64_t size; /* of both files together */
    bool split;
    bool machine;                     /* the image is that of a virtual machine */
    int64_t disk_bytes;               /* the size of its disk, as the guest sees it */
    char *architecture;               /* the canonical name, such as "x86_64" */
    int64_t creation_date;            /* Unix seconds */
    int64_t expiry_date;              /* Unix seconds; 0 if the image does not expire */
    struct host_property *properties; /* in the order of metadata.yaml, with unique keys */
    size_t property_count;
    char *filename;        /* the fingerprint and an extension for the first file's compression, such as ".tar.gz" */
    char *rootfs_filename; /* NULL unless the image is split */
};
void host_image_info_free(struct host_image_info *info);

enum host_image_file {
    HOST_IMAGE_METADATA = 0, /* or the only file of a unified image */
    HOST_IMAGE_ROOTFS = 1,
};

struct host_image_upload;

/* Receives an image. Write the whole metadata file before the rootfs file, because the fingerprint covers them in this
 * order. Only one thread at a time may use an upload. */
int host_image_begin(struct host *host, bool split, struct host_image_upload **out, struct error *err);
int host_image_write(struct host_image_upload *upload, enum host_image_file file, const void *data, size_t len,
                     struct error *err);
/* Ends the upload. Verifies `expected_fingerprint` (unless it is NULL or empty), the compression and metadata.yaml, and
 * stores the image durably and atomically. An image that is already stored is not an error. */
int host_image_finish(struct host_image_upload *upload, const char *expected_fingerprint, struct host_image_info *out,
                      struct error *err);
/* Ends the upload and discards it. Accepts NULL. */
void host_image_abort(struct host_image_upload *upload);

bool host_image_has(struct host *host, const char *fingerprint);
/* Opens the files for reading; the caller closes them. For a unified image, fd[1] is -1 and size[1] is 0. NOT_FOUND
 * "Image not found". */
int host_image_open(struct host *host, const char *fingerprint, int fd[2], int64_t size[2], struct error *err);
/* Returns the same information as host_image_finish() did. */
int host_image_read_info(struct host *host, const char *fingerprint, struct host_image_info *out, struct error *err);
/* A missing image is not an error. Files that are open stay readable. */
int host_image_delete(struct host *host, const char *fingerprint, struct error *err);

#endif
