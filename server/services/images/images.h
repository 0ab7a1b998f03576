/* Images: records on the leader, files on members. images_synchronize is for others (configuration, the hourly timer); the rest is shared by this folder. */
#ifndef COVEY_SERVER_IMAGES_IMAGES_H
#define COVEY_SERVER_IMAGES_IMAGES_H

#include "covey/internal/v1/agent.pb-c.h"
#include "covey/internal/v1/image.rpc.h"
#include "covey/v1/image.rpc.h"
#include "server/core/base/daemon.h"
#include "server/core/base/timestamp.h"
#include "server/core/operations/operations.h"
#include "server/model/instances/instance_type.h"

enum {
    IMAGE_ALIASES_MAX = 10000,     /* of one image, and of one list times ten */
    IMAGE_ALIAS_BYTES_MAX = 255,
    IMAGE_PROPERTIES_COUNT_MAX = 1024,
    IMAGE_TEXT_BYTES_MAX = 4096,   /* of a property or a description */
    IMAGE_CHUNK_BYTES_MAX = 1 << 20,
    IMAGE_HOLDERS_MAX = 1024,
    IMAGES_SYNC_INTERVAL_S = 3600, /* how often the leader should call images_synchronize */
};

/* Any thread that may block, any member: the leader starts the operation "Synchronizing images" (or lets the running one go round again). Call it hourly on
 * the leader, when cluster.images_minimal_replica was raised, after a join and after a removal. */
int images_synchronize(struct daemon *daemon, struct error *err);
void image_jobs_register(void); /* watch.c */
/* On the leader: all members remove files that no record names, and empty folders of pools. Blocks. */
void images_remove_unknown(struct daemon *daemon);
/* On the leader, before a member goes: copies images that only this member holds to others, as many as cluster.images_minimal_replica asks for (one copy is
 * enough when it is 1: then they stay where they are). Blocks until done; the first failure ends it. */
int images_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err);

/* ---- records.c: inside a transaction ---- */
/* By fingerprint or unambiguous prefix; STATUS_NOT_FOUND `Image not found`. */
int image_row_find(struct sql *sql, int64_t project, const char *prefix, bool public_only, int64_t *id, struct error *err);
/* Projects that share images but not profiles each have their own list of an image's profiles. `project` selects the list. */
int image_load(struct sql *sql, int64_t id, const char *project, Covey__V1__Image **image, struct arena *arena, struct error *err);
/* When an image expires or was created, as its row has it: nanoseconds, or what is too late for them as seconds below 0; 0 = never. */
int image_expiry(int64_t seconds, int64_t *out, struct error *err);
int image_expiry_read(const Google__Protobuf__Timestamp *time, int64_t *out, struct error *err);
/* Replaces the image's profiles in the project `project` by these. Names that it does not have are skipped. */
int image_store_profiles(struct sql *sql, int64_t image, const char *project, char *const *names, size_t count, struct error *err);
/* After properties were added to those that the image had: RESOURCE_EXHAUSTED when they are too many. */
int image_check_property_count(struct sql *sql, int64_t image, struct error *err);
/* Sets one property, "" or NULL removes. */
int image_store_property(struct sql *sql, int64_t image, const char *key, const char *value, struct error *err);
int image_alias_check(const char *name, const char *description, struct error *err);
int image_alias_insert(struct sql *sql, int64_t project, int64_t image, const char *name, const char *description, struct error *err);

int image_store_source(struct sql *sql, int64_t image, const Covey__V1__ImageUpdateSource *source, struct error *err); /* NULL: none */

/* ---- service.c ---- */
/* Percent-encodes what may not stand in a path segment. */
char *image_url(struct arena *arena, const char *noun, const char *name, const char *project);

/* ---- create.c: images that members make ---- */
struct image_work {
    const char *method, *label; /* of the agent; of its progress */
    int64_t size;               /* of what is read; 0 = not known before */
};
/* In an operation: a member works on an image. *facts in the operation's arena. */
int image_make(struct op *op, uint64_t member, const struct image_work *work, const ProtobufCMessage *request,
               const Covey__Internal__V1__ImageFacts **facts, struct error *err);
/* In an operation: one question to a member's agent, until it is answered or nobody wants to know any more. *answer in the operation's arena. */
int image_ask(struct op *op, uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **answer, struct error *err);
/* What instances, which stand above images, do for those that are made of them. */
struct image_publisher {
    /* Inside the transaction that makes the operation: judges the source. *member: that has it. */
    int (*check)(struct sql *sql, const Covey__V1__CreateImageRequest *request, const char *operation, uint64_t *member, struct error *err);
    int (*publish)(struct op *op, const Covey__V1__CreateImageRequest *request, uint64_t *member, const Covey__Internal__V1__ImageFacts **facts, struct error *err);
};
void image_publisher_register(const struct image_publisher *publisher); /* at start; static storage */
void image_create_register(void);
uint64_t image_member(uint64_t wanted); /* that one, or another one if it is away or evacuated: takes a new image file */

/* ---- remote.c: images of other servers ---- */
struct image_wish {
    const char *project; /* that is to have it */
    const Covey__V1__ImageSource *source;
    uint64_t member;  /* that asks the server, and keeps the file */
    bool cached;      /* for an instance: one that came by the same name before will do */
    const Covey__V1__CreateImageRequest *options; /* what the record gets besides; NULL: nothing */
    const char *step;                             /* NULL, or different for each that the operation brings; at most 16 bytes */
    const Covey__V1__Image *replaces;             /* NULL, or the older version whose place it takes */
    bool newest;                                  /* with `cached`: a registry must say whether the tag has moved */
    Covey__Internal__V1__ImagePull *pull;         /* set by registry.c */
};
/* In an operation: the project has the image afterwards. */
int image_bring(struct op *op, const struct image_wish *wish, char fingerprint[65], struct error *err);
/* Its second half, after image_resolve(). */
int image_fetch(struct op *op, const struct image_wish *wish, const Covey__Internal__V1__RemoteImage *remote, char fingerprint[65], struct error *err);
bool image_keeps_up_to_date(const char *project);
/* How that server is reached: also by the configured proxies. */
Covey__Internal__V1__RemoteServer *image_server(const Covey__V1__ImageSource *source, struct arena *arena);
int image_source_check(const Covey__V1__ImageSource *source, struct error *err);
/* What the name means there now, for that project; in the operation's arena. */
int image_resolve(struct op *op, const char *project, const Covey__V1__ImageSource *source, uint64_t member, Covey__Internal__V1__RemoteImage **out, struct error *err);

/* ---- secret.c: images for those who have no certificate here ---- */
void image_secret_register(void);
/* Mode push of CreateImage. */
int image_expect(struct rpc_call *call, const Covey__V1__CreateImageRequest *request, Covey__V1__Operation **out, struct error *err);
Api_Images_CreateImageSecret image_secret_create;
Internal_Images_UseImageSecret image_secret_use;
Api_Images_SendImage image_send;
/* Whether a secret opens this image for reading; it stays good. Inside a transaction. */
int image_secret_check(struct sql *sql, const char *fingerprint, const char *secret, bool *good, struct error *err);

/* ---- refresh.c ---- */
void image_refresh_register(void);
Internal_Images_MaintainImages image_maintain;
Api_Images_RefreshImages images_refresh_all;
Api_Images_RefreshImage image_refresh;
Api_Images_CreateImage image_create;
/* keep.c: the record of a file that a member has, and its copies. A refused one leaves no file. */
int image_keep(struct op *op, const char *step, const Covey__Internal__V1__RegisterImageRequest *request, struct error *err);
/* Completes image_keep() if an earlier leader has recorded the image in `step`. The member that made the file need not answer then. */
int image_resume(struct op *op, const char *step, bool *is_recorded, struct error *err);
/* copies.c: copies on as many members as cluster.images_minimal_replica says. */
int image_replicate(const char *fingerprint, struct error *err);
/* holders.c: a member that confirms that it has the file, 0 = none. *records: in all projects. */
int image_holder(const char *fingerprint, uint64_t *member, int64_t *records, struct error *err);
/* keep.c: removes the record, and the file when it was the last one; `step` names the write in the operation. */
int image_remove(struct op *op, const char *step, const char *project, const char *fingerprint, struct error *err);
/* The same for an image that had expired; NOT_FOUND if it was used, copied or given more time since. */
int image_remove_expired(struct op *op, const char *step, const char *project, const char *fingerprint, struct error *err);
/* refresh.c, inside a transaction: whether the image has expired. */
int image_has_expired(struct sql *sql, int64_t image, int64_t cache_days, bool *expired, struct error *err);

/* ---- upload.c, aliases.c, keep.c, copies.c ---- */
Api_Images_UploadImage upload_image;
Api_Images_ExportImage export_image;
int image_register(struct rpc_call *call, const Covey__Internal__V1__RegisterImageRequest *request, Covey__V1__Operation **out, struct error *err);
Api_Images_DeleteImage image_delete;
void image_copies_bind(void); /* covey.internal.v1.Images and the operation kinds */
Api_Images_ListImageAliases alias_list;
Api_Images_GetImageAlias alias_get;
Api_Images_CreateImageAlias alias_create;
Api_Images_UpdateImageAlias alias_update;
Api_Images_RenameImageAlias alias_rename;
Api_Images_DeleteImageAlias alias_delete;

#endif
