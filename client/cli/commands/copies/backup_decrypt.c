/* `covey backup decrypt`: turns an object of a bucket into a plain archive, without any server. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/signals.h"
#include "proto/core/hint.h"
#include "server/helpers/download/cipher.h"
#include "server/model/backups/bucket_rules.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { KEY_FILE_BYTES_MAX = 64 << 10 };

struct source {
    const char *path;
    FILE *file;
    struct stat info;
    struct cipher cipher;
};

/* ---- keys ---- */

/* Returns the keys in the form of encryption_key. Commas or white space may separate them in the file. */
static int read_keys(const char *path, struct arena *arena, const char **out, struct error *err)
{
    struct buf text = {0};
    if (file_read(str_eq(path, "-") ? "/dev/stdin" : path, KEY_FILE_BYTES_MAX, &text, err) != STATUS_OK) {
        buf_free(&text);
        return error_prefix(err, "--key-file");
    }
    char *words = arena_strdup(arena, text.len > 0 ? text.data : ""), *keys = arena_alloc(arena, text.len + 1);
    char *rest = NULL, *end = keys;
    buf_free(&text);
    words += str_skip_bom(words) - words;
    for (const char *word = strtok_r(words, ", \t\r\n", &rest); word != NULL;
         word = strtok_r(NULL, ", \t\r\n", &rest)) {
        if (end > keys) {
            *end++ = ',';
        }
        while (*word != '\0') {
            *end++ = (char)tolower((unsigned char)*word++);
        }
    }
    *out = keys;
    return bucket_encryption_keys_check(keys, err) == STATUS_OK ? STATUS_OK : error_prefix(err, "--key-file");
}

/* Returns the end of a path that is the key of a backup, or NULL. */
static const char *key_in_path(const char *path, struct arena *arena)
{
    struct stored_name name;
    for (const char *at = path; at != NULL; at = strchr(at, '/')) {
        at += *at == '/';
        if (stored_parse(at, arena, &name)) {
            return at;
        }
    }
    return NULL;
}

/* The backup's key is a part of the cipher's key, so that nobody can pass off one backup as another. */
static int find_backup_key(const struct cli *cli, const char *path, struct arena *arena, const char **out,
                           struct error *err)
{
    const char *given = cli_flag(cli, "backup-key");
    char *resolved = given == NULL ? realpath(path, NULL) : NULL;
    *out = key_in_path(given != NULL ? given : path, arena);
    if (*out == NULL && resolved != NULL) {
        *out = key_in_path(arena_strdup(arena, resolved), arena);
    }
    free(resolved);
    if (*out != NULL) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "%s: give --backup-key with the object's whole name in the bucket, such as "
                     "CLUSTER/instance/default/web/20260131T020000.000Z_1_7.scheduled.enc",
                     given != NULL ? "This is not the key of a backup" : "The path does not end with the backup's key");
}

/* ---- the data ---- */

static int read_header(const struct cli *cli, struct source *source, struct arena *arena, struct error *err)
{
    uint8_t header[CIPHER_HEADER_BYTES];
    const char *keys = NULL, *backup_key = NULL;
    const size_t len = fread(header, 1, sizeof header, source->file);
    if (ferror(source->file) || fstat(fileno(source->file), &source->info) < 0) {
        return error_errno(err, errno, "cannot read %s", source->path);
    }
    if (len < sizeof header || !cipher_is_header(header)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%s is not an encrypted backup, or its beginning is damaged",
                  source->path);
        return error_hint(err, "an object whose name does not end with \".enc\" needs no decryption");
    }
    if (read_keys(cli_flag(cli, "backup-key-file"), arena, &keys, err) != STATUS_OK ||
        find_backup_key(cli, source->path, arena, &backup_key, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = cipher_open(keys, header, backup_key, &source->cipher, err);
    if (status == STATUS_FAILED_PRECONDITION) {
        return error_set(err, status, "The backup was encrypted with another key than those in --key-file");
    }
    return status;
}

/* Writes only chunks that have been authenticated. */
static int copy_chunks(const struct cli *cli, const struct source *source, int fd, const char *path, struct error *err)
{
    char data[CIPHER_CHUNK_BYTES];
    struct progress progress = {0};
    int status = STATUS_OK;
    bool ends = false;
    for (uint64_t chunk = 0; status == STATUS_OK && !ends; chunk++) {
        const struct buf sealed = {.data = data, .len = fread(data, 1, sizeof data, source->file)};
        struct buf plain = {0};
        ends = sealed.len < sizeof data;
        status = ferror(source->file) ? error_errno(err, errno, "cannot read %s", source->path)
                                      : cipher_decrypt(&source->cipher, chunk, &sealed, ends, &plain, err);
        if (status == STATUS_OK) {
            status = cli_write_all(fd, plain.data, plain.len, path, err);
        }
        buf_free(&plain);
        if (fd != STDOUT_FILENO) {
            cli_progress(cli, &progress, "Decrypting", (int64_t)(chunk * sizeof data), source->info.st_size);
        }
    }
    cli_progress_end(&progress);
    return status;
}

static int write_output(const struct cli *cli, const struct source *source, const char *path, struct error *err)
{
    if (str_eq(path, "-")) {
        return copy_chunks(cli, source, STDOUT_FILENO, "standard output", err);
    }
    /* During a recovery, the existing file may be the only copy of something. */
    const int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return error_errno(err, errno, "cannot write %s", path);
    }
    signals_partial_begin(0, AT_FDCWD, path);
    int status = copy_chunks(cli, source, fd, path, err);
    if (status == STATUS_OK && fsync(fd) < 0) {
        status = error_errno(err, errno, "cannot write %s", path);
    }
    close(fd);
    signals_partial_end(0, status == STATUS_OK);
    return status;
}

int run_backup_decrypt(struct cli *cli, struct error *err)
{
    const char *key_file = cli_flag(cli, "backup-key-file");
    const bool piped = str_eq(cli->argv[0], "-");
    if (str_empty(key_file)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Give --key-file with the target's encryption_key");
    }
    if (piped && str_eq(key_file, "-")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup and --key-file cannot both be standard input");
    }
    struct source source = {.path = cli->argv[0], .file = piped ? stdin : fopen(cli->argv[0], "rbe")};
    if (source.file == NULL) {
        return error_errno(err, errno, "cannot read %s", source.path);
    }
    struct arena arena;
    arena_init(&arena);
    int status = read_header(cli, &source, &arena, err);
    if (status == STATUS_OK) {
        status = write_output(cli, &source, cli->argv[1], err);
    }
    arena_clear(&arena);
    if (!piped) {
        fclose(source.file);
    }
    return status;
}
