/* `flatten`: makes an ordinary unified image of the layers of an OCI image. It has metadata.yaml, config.json and
 * rootfs/. A child without privileges and without a file system reads the layers. */
#include "layers.h"
#include "pack_text.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/init/account.h"
#include "server/lib/templates/metadata.h"
#include "server/model/instances/oci_rules.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <locale.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BLOCK_BYTES = 256 << 10, ACCOUNTS_BYTES_MAX = 16 << 20 };
#define HEADER_BYTES_MAX (INT64_C(4) << 30) /* what the layers may have besides the data of their files */

struct flatten {
    const json_t *plan;
    int layers, spool, output;
    int64_t bytes_max;
    int64_t offset, left;  /* of the current layer's rest in `layers` */
    int64_t stream_bytes;  /* of all layers, decompressed */
    struct archive *plain; /* decompresses the current layer */
    EVP_MD_CTX *hash;      /* of its output */
    char block[BLOCK_BYTES];
};

/* ---- reading the layers ---- */

static la_ssize_t read_compressed(struct archive *archive, void *ud, const void **block)
{
    struct flatten *work = ud;
    const size_t wanted = work->left < BLOCK_BYTES ? (size_t)work->left : BLOCK_BYTES;
    const ssize_t count = pread(work->layers, work->block, wanted, work->offset);
    if (count < 0) {
        archive_set_error(archive, errno, "%s", strerror(errno));
        return ARCHIVE_FATAL;
    }
    work->offset += count;
    work->left -= count;
    *block = work->block;
    return count;
}

static la_ssize_t read_plain(struct archive *archive, void *ud, const void **block)
{
    struct flatten *work = ud;
    size_t count = 0;
    la_int64_t offset = 0;
    const int result = work->plain != NULL ? archive_read_data_block(work->plain, block, &count, &offset) : ARCHIVE_EOF;
    if (result == ARCHIVE_EOF) {
        archive_read_free(work->plain);
        work->plain = NULL;
        return 0;
    }
    work->stream_bytes += (int64_t)count;
    if (result != ARCHIVE_OK || work->stream_bytes - HEADER_BYTES_MAX > work->bytes_max) {
        archive_set_error(archive, EILSEQ, "%s",
                          result != ARCHIVE_OK ? archive_error_string(work->plain) : "it is too large when unpacked");
        return ARCHIVE_FATAL;
    }
    if (EVP_DigestUpdate(work->hash, *block, count) != 1) {
        core_oom();
    }
    return (la_ssize_t)count;
}

static int open_layer(struct flatten *work, struct archive *tar, struct error *err)
{
    struct archive_entry *entry = NULL;
    struct archive *plain = work->plain = archive_read_new();
    if (plain == NULL || tar == NULL || EVP_DigestInit_ex(work->hash, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
    if (archive_read_support_filter_gzip(plain) != ARCHIVE_OK ||
        archive_read_support_filter_zstd(plain) != ARCHIVE_OK || archive_read_support_format_raw(plain) != ARCHIVE_OK ||
        archive_read_support_format_empty(plain) != ARCHIVE_OK ||
        archive_read_open(plain, work, NULL, read_compressed, NULL) != ARCHIVE_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "It cannot be decompressed: %s", archive_error_string(plain));
    }
    if (archive_read_next_header(plain, &entry) != ARCHIVE_OK) { /* it is empty, which its digest has to confirm */
        archive_read_free(plain);
        work->plain = NULL;
    }
    if (archive_read_support_format_tar(tar) != ARCHIVE_OK || archive_read_support_format_empty(tar) != ARCHIVE_OK ||
        archive_read_open(tar, work, NULL, read_plain, NULL) != ARCHIVE_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "It is not a readable archive: %s", archive_error_string(tar));
    }
    return STATUS_OK;
}

/* The digest also covers the padding after the last entry. */
static int verify_content(struct flatten *work, struct archive *tar, const char *expected, struct error *err)
{
    const void *block = NULL;
    uint8_t hash[EVP_MAX_MD_SIZE];
    char found[2 * EVP_MAX_MD_SIZE + 1];
    unsigned length = 0;
    while (work->plain != NULL) {
        if (read_plain(tar, work, &block) < 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "It is damaged: %s", archive_error_string(tar));
        }
    }
    if (EVP_DigestFinal_ex(work->hash, hash, &length) != 1) {
        core_oom();
    }
    hex_encode(hash, length, found);
    return oci_digest_valid(expected) && str_eq(expected + strlen("sha256:"), found)
               ? STATUS_OK
               : error_set(err, STATUS_DATA_LOSS, "Wrong digest: its content has sha256:%s instead of %s", found,
                           expected);
}

static int apply_layers(struct flatten *work, struct layer_tree *tree, struct error *err)
{
    const json_t *layers = json_object_get(work->plan, "layers");
    for (size_t i = 0; i < json_array_size(layers); i++) {
        const json_t *layer = json_array_get(layers, i);
        struct archive *tar = archive_read_new();
        work->left = helper__number(layer, "size", 0);
        const bool applied = open_layer(work, tar, err) == STATUS_OK && layer_tree_apply(tree, tar, err) == STATUS_OK &&
                             verify_content(work, tar, helper__text(layer, "diff_id"), err) == STATUS_OK;
        archive_read_free(tar);
        archive_read_free(work->plain);
        work->plain = NULL;
        work->offset += work->left;
        if (!applied) {
            return error_prefix(err, "Failed to unpack layer %zu", i + 1);
        }
    }
    return STATUS_OK;
}

/* ---- describing the image ---- */

/* The init looks the user up again at each start. These numbers are for users, and for other runtimes. */
static void describe_user(struct layer_tree *tree, const char *user, json_t *process, json_t *properties)
{
    struct buf users = {0}, groups = {0};
    struct account account;
    FILE *files[] = {
        layer_tree_read(tree, "/etc/passwd", ACCOUNTS_BYTES_MAX, &users) ? fmemopen(users.data, users.len, "r") : NULL,
        layer_tree_read(tree, "/etc/group", ACCOUNTS_BYTES_MAX, &groups) ? fmemopen(groups.data, groups.len, "r")
                                                                         : NULL};
    if (account_find(user, files[0], files[1], &account) == NULL) {
        json_object_set_new(process, "user",
                            json_pack("{s:I, s:I}", "uid", (json_int_t)account.uid, "gid", (json_int_t)account.gid));
        json_object_set_new(properties, "oci.uid", json_sprintf("%u", account.uid));
        json_object_set_new(properties, "oci.gid", json_sprintf("%u", account.gid));
    }
    for (size_t i = 0; i < 2; i++) {
        if (files[i] != NULL) {
            fclose(files[i]);
        }
    }
    buf_free(&users);
    buf_free(&groups);
}

static void complete_runtime(struct layer_tree *tree, json_t *runtime, json_t *properties)
{
    json_t *annotations = json_object_get(runtime, "annotations");
    json_t *own = json_loads(helper__text(annotations, OCI_OWN_ANNOTATION), 0, NULL);
    json_t *volumes = json_object_get(own, "volumes");
    for (void *at = json_object_iter(volumes); at != NULL; at = json_object_iter_next(volumes, at)) {
        json_object_iter_set_new(volumes, at,
                                 json_sprintf("%" PRIx64, layer_tree_summarize(tree, json_object_iter_key(at))));
    }
    describe_user(tree, helper__text(own, "user"), json_object_get(runtime, "process"), properties);
    char *text = json_dumps(own, JSON_COMPACT);
    json_object_set_new(annotations, OCI_OWN_ANNOTATION, json_string(text));
    free(text);
    json_decref(own);
}

static int refuse_output(struct archive *out, struct error *err)
{
    return error_set(err, STATUS_UNAVAILABLE, "Failed to write the image: %s", archive_error_string(out));
}

static int write_descriptions(const json_t *plan, struct layer_tree *tree, struct archive *out, struct error *err)
{
    json_t *runtime = json_object_get(plan, "runtime"), *properties = json_object_get(plan, "properties");
    const time_t created = helper__number(plan, "created_at", 1);
    struct buf yaml = {0};
    complete_runtime(tree, runtime, properties);
    json_t *metadata = json_pack("{s:s, s:I, s:O}", "architecture", helper__text(plan, "architecture"), "creation_date",
                                 (json_int_t)created, "properties", properties);
    struct buf config = {.data = json_dumps(runtime, JSON_COMPACT)};
    config.len = strlen(config.data);
    const bool written = metadata_write(metadata, &yaml, err) == STATUS_OK &&
                         helper__pack_text(out, "metadata.yaml", &yaml, created, err) == STATUS_OK &&
                         helper__pack_text(out, OCI_CONFIG_FILE, &config, created, err) == STATUS_OK;
    buf_free(&config);
    json_decref(metadata);
    buf_free(&yaml);
    return written ? STATUS_OK : (int)err->code;
}

static int write_image(const struct flatten *work, struct layer_tree *tree, struct error *err)
{
    struct archive *out = archive_write_new();
    if (out == NULL) {
        core_oom();
    }
    int status = STATUS_OK;
    if (archive_write_set_format_pax_restricted(out) != ARCHIVE_OK ||
        archive_write_set_options(out, "xattrheader=SCHILY") != ARCHIVE_OK ||
        archive_write_set_bytes_per_block(out, BLOCK_BYTES) != ARCHIVE_OK ||
        archive_write_set_bytes_in_last_block(out, 1) != ARCHIVE_OK ||
        archive_write_open_fd(out, work->output) != ARCHIVE_OK) {
        status = refuse_output(out, err);
    } else if (write_descriptions(work->plan, tree, out, err) != STATUS_OK ||
               layer_tree_write(tree, out, err) != STATUS_OK) {
        status = (int)err->code;
    }
    if (archive_write_close(out) != ARCHIVE_OK && status == STATUS_OK) {
        status = refuse_output(out, err);
    }
    archive_write_free(out);
    return status;
}

static int flatten_confined(void *ud, json_t *out, struct error *err)
{
    struct flatten *work = ud;
    struct layer_tree *tree = layer_tree_create(work->spool, work->bytes_max);
    const bool written = apply_layers(work, tree, err) == STATUS_OK && write_image(work, tree, err) == STATUS_OK;
    layer_tree_destroy(tree);
    return written ? STATUS_OK : (int)err->code;
}

/* Input: "plan" (see server/helpers/download/registry.h), "layers" (a file with the verified layers, one after
 * another), "scratch" (a directory for a temporary file), "bytes_max" (of the unpacked files) and "stream" (a pipe for
 * the image). The exit closes the descriptors. */
int helper__flatten(const json_t *in, json_t *out, struct error *err)
{
    static struct flatten work;
    const struct confined nothing = {.uid = -1, .gid = -1, .folder = -1};
    struct compressor compressor = {0};
    work.plan = json_object_get(in, "plan");
    work.bytes_max = helper__number(in, "bytes_max", 0);
    work.layers = open(helper__text(in, "layers"), O_RDONLY | O_CLOEXEC);
    work.spool = open(helper__text(in, "scratch"), O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    const int image = open(helper__text(in, "stream"), O_WRONLY | O_CLOEXEC);
    if (work.layers < 0 || work.spool < 0 || image < 0) {
        return error_errno(err, errno, "Failed to open the image's temporary files");
    }
    /* Both load files, which the child cannot. */
    setlocale(LC_CTYPE, "C.UTF-8");
    work.hash = EVP_MD_CTX_new();
    if (work.hash == NULL || EVP_DigestInit_ex(work.hash, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
    json_t *setting = json_pack("{s:s, s:s}", "filter", "zstd", "level", "1");
    const int status = helper__compressor_begin(setting, image, "image", &compressor, err);
    json_decref(setting);
    close(image);
    if (status != STATUS_OK) {
        return status;
    }
    work.output = compressor.stream;
    return helper__compressor_end(&compressor, helper__query_confined(&nothing, flatten_confined, &work, out, err),
                                  err);
}
