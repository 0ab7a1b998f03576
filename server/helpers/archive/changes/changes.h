/* The formats of a pass, which updates the copy of a volume that may be in use. changes_send.c explains how changes are
 * found. Both formats consist of unsigned LEB128 numbers, and of byte strings that are preceded by their length. */
#ifndef COVEY_HELPERS_ARCHIVE_CHANGES_H
#define COVEY_HELPERS_ARCHIVE_CHANGES_H

#include "server/helpers/common/broker.h"
#include "server/helpers/common/command.h"
#include "server/model/storage/copy_scope.h"
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>

enum {
    PIECE_BYTES = 128 << 10, /* files are compared and sent in pieces of at most this size */
    PIECE_HASH_BYTES = 16,
    CHANGES_BUFFER_BYTES = 64 << 10,
};

/* The stream of changes. Names are relative to the directory that was entered last. The numbers never change. */
enum change {
    CHANGE_ENTER = 1,       /* name, whether it is a subvolume; creates the directory if necessary */
    CHANGE_LEAVE = 2,       /* metadata, whether to make the subvolume read-only */
    CHANGE_REMOVE = 3,      /* name; with everything below it */
    CHANGE_OPEN = 4,        /* name, whether to create the regular file */
    CHANGE_DATA = 5,        /* offset, bytes */
    CHANGE_HOLE = 6,        /* offset, length */
    CHANGE_CLOSE = 7,       /* size, metadata */
    CHANGE_SPECIAL = 8,     /* name, device number, target of a symbolic link, metadata */
    CHANGE_LINK = 9,        /* name, whether it is a device node, path of the file's first name */
    CHANGE_MANIFEST = 10,   /* bytes of the new manifest, which the receiver stores for the next pass */
    CHANGE_END = 11,        /* in a mirror: metadata of the top directory */
    CHANGE_SKIP = 12,       /* only in recorded segments: replaces a CLOSE, LEAVE or END, and sets nothing */
    CHANGE_CLONE = 13,      /* directly after an OPEN: path and size of a file in the former copy, whose data it gets */
    CHANGE_COMPRESSED = 14, /* only in the difference of two snapshots: offset, bytes as a zstd frame */
};

/* ---- changes_format.c ---- */

/* Whether this name in the top directory of a volume is copied. */
bool changes__covers(enum copy_scope scope, const char *name);

/* Errors stay in the FILE. After one, numbers read as 0. */
void changes__put_number(FILE *out, uint64_t number);
void changes__put_bytes(FILE *out, const void *data, size_t size);
void changes__put_text(FILE *out, const char *text);
uint64_t changes__get_number(FILE *in);
/* These return false if the input has ended or the value does not fit. `capacity` includes a text's terminator. */
bool changes__get_bytes(FILE *in, void *data, size_t capacity, size_t *size);
bool changes__get_text(FILE *in, char *text, size_t capacity);

/* The manifest describes what the copy contains. After a header (changes_send.c), it has the entries of each directory,
 * sorted by name, and then ENTRY_NONE. A directory is followed by its entries. A file is followed by its pieces, and
 * then by a piece of length 0. */
enum entry_kind { ENTRY_NONE, ENTRY_FILE, ENTRY_DIRECTORY, ENTRY_SUBVOLUME };
struct manifest_entry {
    enum entry_kind kind;
    char name[NAME_MAX + 1];
    /* For ENTRY_FILE, which is anything but a directory: the source file as it was before it was read. */
    uint64_t device, inode, changed_ns, size, links;
    bool settled;    /* every later change of the file alters changed_ns */
    bool has_pieces; /* it is a regular file, and the pieces are all its data */
};
struct manifest_piece {
    uint64_t offset, length;
    uint8_t hash[PIECE_HASH_BYTES];
};
/* A NULL manifest is empty, and discards what is written. */
void manifest__put_entry(FILE *out, const struct manifest_entry *entry);
void manifest__put_piece(FILE *out, const struct manifest_piece *piece);
void manifest__get_entry(FILE *in, struct manifest_entry *entry);
void manifest__get_piece(FILE *in, struct manifest_piece *piece);
/* Skips the pieces or entries that follow an entry of this kind. */
void manifest__skip(FILE *in, enum entry_kind kind);

/* ---- changes_metadata.c ---- */

struct file_attribute {
    const char *name;
    const void *value;
    size_t size;
};
struct file_metadata {
    mode_t mode;
    uid_t uid;
    gid_t gid;
    unsigned flags;                    /* see file_flags.h */
    struct timespec times[2];          /* of the last access and modification */
    struct file_attribute *attributes; /* including ACLs and capabilities */
    size_t attribute_count;
    bool keeps_hidden; /* `attributes` lacks the hidden ones, because the copy has them already */
};
/* `with_hidden` also reads the attributes that need a request to the broker. Returns false and sets errno after a
 * failure. */
bool metadata__read(struct file_reference file, const struct stat *st, bool with_hidden, struct arena *arena,
                    struct file_metadata *out);
/* Ignores the time of the last access. */
bool metadata__equal(const struct file_metadata *a, const struct file_metadata *b);
struct metadata_target {
    struct file_reference file; /* which must not be locked (FILE_FLAGS_LOCKS) */
    const char *path;           /* for errors */
    bool btrfs;                 /* it can have the properties of btrfs */
    bool with_hidden;           /* it may have hidden attributes that must be removed */
};
int metadata__apply(struct metadata_target target, const struct file_metadata *wanted, struct arena *arena,
                    struct error *err);
void metadata__put(FILE *out, const struct file_metadata *metadata);
bool metadata__get(FILE *in, struct arena *arena, struct file_metadata *out);

/* ---- changes_source.c ---- */

int changes__read_failed(const char *path, int why, struct error *err);
int changes__extend_path(char path[HELPER_PATH_BYTES_MAX], const char *name, struct error *err);
/* Opens the regular file or directory that *st describes, and describes it again, because the name may belong to
 * another one by now. Returns -1 and sets errno after a failure: to ESTALE if that has another type, or if it has a
 * lease. With `is_last`, no later pass would read the file, so this waits for the end of a lease. */
int changes__open_listed(int parent, const char *name, int flags, bool is_last, struct stat *st);
/* Opens a regular file by its path in a volume that is not the root directory. Returns -1 after a failure. */
int changes__open_origin(int volume, const char *path, off_t *size);
struct directory_names {
    char **names; /* sorted */
    size_t count;
};
/* `path` is that of the directory within its volume. Returns false and sets errno after a failure. */
bool changes__list(int directory, const char *path, enum copy_scope scope, struct arena *arena,
                   struct directory_names *out);

/* ---- changes_target.c: the copy is the root directory; a failure gives false or -1, and errno ---- */

/* Both remove FILE_FLAGS_LOCKS. The metadata that follows a change locks the file again. */
bool changes__unlock(int fd);
int changes__open_unlocked(int parent, const char *name, int flags);
/* `parent` is the working directory afterwards. */
bool changes__create_special(int parent, const char *name, mode_t mode, dev_t device, const char *target);
bool changes__link(const char *first_path, int parent, const char *name);
bool changes__remove(int parent, const char *name, const char *path); /* with everything below it */

/* ---- changes_receive.c ---- */

struct confined;
int changes__damaged(struct error *err);
/* Opens "target", "stream" and "manifest" (-1 without one) until the exit. */
int changes__open_receiver(const json_t *in, struct confined *to, FILE **stream, int *manifest, struct error *err);
/* Reads the number of the next change, and stores the parts of the manifest that come before it. */
int changes__get_change(FILE *in, int manifest, char buffer[PIECE_BYTES], uint64_t *change, struct error *err);
/* Reads a name, and appends it to `path`. Returns false if it is not valid there. */
bool changes__get_name(FILE *in, enum copy_scope scope, char name[NAME_MAX + 1], char path[HELPER_PATH_BYTES_MAX]);
/* metadata__get() for the file `path`, whose owner must exist in `to`. */
int metadata__receive(FILE *in, const struct confined *to, const char *path, struct arena *arena,
                      struct file_metadata *out, struct error *err);

#endif
