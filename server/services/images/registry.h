/* Images from OCI registries: their credentials, their cache, and which projects may use them. On the leader. */
#ifndef COVEY_SERVER_SERVICES_IMAGES_REGISTRY_H
#define COVEY_SERVER_SERVICES_IMAGES_REGISTRY_H

#include "images.h"

/* Validates the server and the name of a source with the protocol "oci". Pure. */
int registry_check_source(const Covey__V1__ImageSource *source, struct error *err);
/* In an operation: image_bring() for such a source. */
int registry_bring(struct op *op, const struct image_wish *wish, char fingerprint[65], struct error *err);
/* Translates what a server has claimed, the digest of a manifest or a fingerprint, into the fingerprint of a file
 * that the project may have without a download. Otherwise returns the claim. Anybody's registry can serve the manifest
 * of a private image, so only its layers prove access. Blocks. */
int registry_find_file(const struct image_wish *wish, const char *claimed, char fingerprint[65], struct error *err);
/* Applies restricted.images.servers to a source of any protocol. Blocks. */
int image_server_admit(const char *project, const Covey__V1__ImageSource *source, struct error *err);
/* The value of images.max_unpacked_size. */
int64_t registry_unpacked_bytes_max(void);

/* ---- inside a transaction ---- */

/* Records a pull, which may be NULL. With `is_new`, a pull with credentials makes the image private. */
int registry_store_pull(struct sql *sql, int64_t image, const Covey__Internal__V1__ImagePull *pull, bool is_new,
                        struct error *err);
/* Whether the image is private, and this project has not pulled it. */
int image_needs_credentials(struct sql *sql, int64_t image, int64_t project, bool *needs, struct error *err);
/* Sets the error for that case. */
int image_refuse_private(struct error *err);

#endif
