/* Image access for untrusted clients: a secret allows one export or one upload of one image. Each secret is a token
 * whose operation shows it to its creator; the database stores its hash. This file also sends an image to another
 * server that has issued such a secret. */
#include "admission.h"
#include "registry.h"
#include "routes.h"

#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/core/operations/tokens.h"
#include <stdlib.h>
#include <string.h>

#define SECRET_LIFE_NS (INT64_C(24) * 3600 * 1000000000) /* an image may have to wait while others are copied */

static const struct op_kind export_kind = {
    .type = KIND_IMAGE_SECRET, .description = "Image download token", .class = OP_TOKEN, .may_cancel = true};
static const struct op_kind upload_kind = {
    .type = KIND_IMAGE_UPLOAD_SECRET, .description = "Image upload token", .class = OP_TOKEN, .may_cancel = true};

/* ---- issuing a secret ---- */

struct new_secret {
    struct arena *arena;
    const char *project, *prefix, *secret, *options;
    enum token_kind kind;
    struct image_admission admission; /* of an upload */
    char fingerprint[65];
};

static int find_image(struct sql *sql, struct new_secret *in, struct error *err)
{
    int64_t project = 0, id = 0;
    Covey__V1__Image *image = NULL;
    if (in->kind == TOKEN_IMAGE_UPLOAD) {
        return image_admit(sql, &in->admission, err);
    }
    int status = project_using(sql, in->project, "features.images", &project, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (image_row_find(sql, project, in->prefix, false, &id, err) != STATUS_OK ||
        image_load(sql, id, in->project, &image, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    snprintf(in->fingerprint, sizeof in->fingerprint, "%s", image->fingerprint);
    return image->needs_credentials ? image_refuse_private(err) : STATUS_OK;
}

static int read_image(struct sql *sql, void *ud, struct error *err)
{
    return find_image(sql, ud, err);
}

static int write_secret(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct new_secret *in = ud;
    if (find_image(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return token_insert(sql, uuid, in->kind, in->fingerprint, in->secret, time_unix_ns() + SECRET_LIFE_NS, in->options,
                        NULL, err);
}

static int issue_secret(struct rpc_call *call, struct new_secret *in, const struct op_kind *kind,
                        Covey__V1__Operation **out, struct error *err)
{
    char secret[2 * TOKEN_SECRET_BYTES + 1];
    random_hex(secret, TOKEN_SECRET_BYTES);
    in->secret = secret;
    const char *url = image_url(in->arena, "images", in->fingerprint, in->project);
    char *metadata = arena_printf(in->arena, "{\"fingerprint\":\"%s\",\"secret\":\"%s\"}", in->fingerprint, secret);
    char *resources = arena_printf(in->arena, "{\"images\":[\"%s\"]}", url);
    struct op_spec spec = {.kind = kind,
                           .project = in->project,
                           .resources_json = in->kind == TOKEN_IMAGE_EXPORT ? resources : NULL,
                           .metadata_json = metadata,
                           .prepare = write_secret,
                           .ud = in};
    const int status = op_create(call, &spec, out, err);
    if (status == STATUS_OK) {
        events_lifecycle("image-secret-created", url, in->project, rpc_caller(call), NULL, NULL);
    }
    return status;
}

int image_secret_create(struct rpc_call *call, const Covey__V1__CreateImageSecretRequest *request,
                        Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct new_secret in = {.arena = rpc_arena(call),
                            .project = project_or_default(request->project),
                            .prefix = request->fingerprint,
                            .kind = TOKEN_IMAGE_EXPORT};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_image, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return issue_secret(call, &in, &export_kind, response, err);
}

int image_expect(struct rpc_call *call, const Covey__V1__CreateImageRequest *request, Covey__V1__Operation **out,
                 struct error *err)
{
    struct buf options = {0};
    const char *fingerprint = request->source->fingerprint;
    struct new_secret in = {.arena = rpc_arena(call), .project = request->project, .kind = TOKEN_IMAGE_UPLOAD};
    if (strlen(fingerprint) != 64 || strspn(fingerprint, "0123456789abcdef") != 64) {
        return error_invalid(err, "source.fingerprint",
                             "source.fingerprint must be the full fingerprint in mode \"push\"");
    }
    in.admission = image_admission_of(request);
    if (image_admit_values(&in.admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    snprintf(in.fingerprint, sizeof in.fingerprint, "%s", fingerprint);
    codec_to_json(&request->base, &options);
    in.options = options.data;
    const int status = issue_secret(call, &in, &upload_kind, out, err);
    buf_free(&options);
    return status;
}

/* ---- using a secret ---- */

int image_secret_check(struct sql *sql, const char *fingerprint, const char *secret, bool *good, struct error *err)
{
    char hash[65];
    int64_t count = 0;
    sha256_hex(secret, strlen(secret), hash);
    const int status = sql_get_int(
        sql, &count, err,
        "SELECT count(*) FROM tokens WHERE kind = ?1 AND name = ?2 AND secret_sha256 = ?3 AND expires_at > ?4", "issi",
        (int64_t)TOKEN_IMAGE_EXPORT, fingerprint, hash, time_unix_ns());
    *good = status == STATUS_OK && count > 0;
    return status;
}

struct secret_use {
    const Covey__Internal__V1__UseImageSecretRequest *request;
    int64_t now_ns;
    char uuid[37];
};

/* The result is the token's UUID with its NUL, followed by its options. It is empty if the token is unknown or expired.
 */
static int use_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct secret_use *in = ud;
    char *options = NULL;
    struct error why = ERROR_INIT;
    const int status = token_take(sql, in->request->upload ? TOKEN_IMAGE_UPLOAD : TOKEN_IMAGE_EXPORT,
                                  in->request->fingerprint, in->request->secret, in->now_ns, in->uuid, &options, &why);
    if (status == STATUS_OK) {
        buf_add(result, in->uuid, sizeof in->uuid);
        buf_puts(result, options != NULL ? options : "");
    }
    free(options);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND || status == STATUS_FAILED_PRECONDITION) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static int read_options(const char *text, struct arena *arena, Covey__V1__CreateImageRequest **out, struct error *err)
{
    json_t *object = json_loads(text, 0, NULL);
    if (object == NULL) {
        return error_set(err, STATUS_INTERNAL, "The request that is stored with the secret is invalid");
    }
    *out = (Covey__V1__CreateImageRequest *)codec_from_json(&covey__v1__create_image_request__descriptor, object, arena,
                                                            err);
    json_decref(object);
    return *out != NULL ? STATUS_OK : (int)err->code;
}

int image_secret_use(struct rpc_call *call, const Covey__Internal__V1__UseImageSecretRequest *request,
                     Covey__Internal__V1__UseImageSecretResponse **response, struct error *err, void *ud)
{
    struct secret_use in = {.request = request, .now_ns = time_unix_ns()};
    Covey__Internal__V1__UseImageSecretResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    struct buf result = {0};
    covey__internal__v1__use_image_secret_response__init(out);
    int status = daemon_write_call(call, "use", use_write, &in, &result, NULL, err);
    if (status == STATUS_OK && result.len > 37) {
        status = in.request->upload ? read_options(result.data + 37, rpc_arena(call), &out->options, err) : STATUS_OK;
    }
    out->used = status == STATUS_OK && result.len >= 37;
    buf_free(&result);
    *response = out;
    return status;
}

/* ---- sending ---- */

static int send_run(struct op *op, struct error *err)
{
    const Covey__V1__SendImageRequest *request =
        (const Covey__V1__SendImageRequest *)op_request(op, &covey__v1__send_image_request__descriptor, err);
    Covey__Internal__V1__PushImageRequest push = COVEY__INTERNAL__V1__PUSH_IMAGE_REQUEST__INIT;
    Covey__V1__ImageSource to = COVEY__V1__IMAGE_SOURCE__INIT;
    uint64_t holder = 0;
    int64_t records = 0;
    if (request == NULL || image_holder(request->fingerprint, &holder, &records, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (holder == 0) {
        return error_set(err, STATUS_UNAVAILABLE, "Image not available on any online node");
    }
    to.server = request->to->target;
    to.certificate = request->to->certificate;
    push.server = image_server(&to, op_arena(op));
    push.fingerprint = request->fingerprint;
    push.secret = request->to->secret;
    push.project = request->to->remote_project;
    push.profiles = request->to->profiles;
    push.n_profiles = request->to->n_profiles;
    op_follow_requestor(op);
    const int status = agent_push_image(to_image_agent(op, holder), &push, NULL, err);
    if (status == STATUS_OK) {
        events_lifecycle("image-retrieved", image_url(op_arena(op), "images", request->fingerprint, request->project),
                         request->project, op_requestor(op), NULL, NULL);
    }
    return status;
}

static const struct op_kind send_kind = {
    .type = KIND_IMAGE_SEND, .description = "Uploading image", .class = OP_TASK, .may_cancel = true, .run = send_run};

int image_send(struct rpc_call *call, const Covey__V1__SendImageRequest *original, Covey__V1__Operation **response,
               struct error *err, void *ud)
{
    Covey__V1__SendImageRequest request = *original;
    struct new_secret in = {.arena = rpc_arena(call),
                            .project = project_or_default(request.project),
                            .prefix = request.fingerprint,
                            .kind = TOKEN_IMAGE_EXPORT};
    if (request.to == NULL || !str_prefix(request.to->target, "https://") || str_empty(request.to->secret)) {
        return error_invalid(err, "target",
                             "Sending an image needs an https:// URL in \"target\" and that server's \"secret\"");
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_image, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    request.project = (char *)(uintptr_t)in.project;
    request.fingerprint = in.fingerprint;
    struct op_spec spec = {.kind = &send_kind, .project = in.project, .request = &request.base};
    return op_create(call, &spec, response, err);
}

void image_secret_register(void)
{
    op_register(&export_kind);
    op_register(&upload_kind);
    op_register(&send_kind);
}
