/* See refusal.h. An error keeps a packed covey.v1.Refusal without its reason. The names of options are part of the API,
 * and docs/reference/errors.md lists them. */
#include "refusal.h"

#include "../core/cleanup.h"
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

typedef Covey__V1__Refusal Refusal;
typedef Covey__V1__Remedy Remedy;

/* The marks of a format become control characters, so that the arguments can contain brackets and braces. */
#define MARKS "[]{}"
#define CODED_MARKS "\1\2\3\4"

static const struct option_row {
    enum request_option option;
    char *name, *field, *value;
    const char *flag;
} option_rows[] = {
    {OPTION_KILL, "kill", "force", "true", "--force"},
    {OPTION_DISCARD_STATE, "discard_state", "stateful", "false", "--stateless"},
    {OPTION_RESTART_TO_MOVE, "restart_to_move", "live", "false", "--stateless"},
    {OPTION_WITHOUT_STATE, "without_state", "stateful", "false", "without --stateful"},
    {OPTION_DISK_ONLY, "disk_only", "disk_only", "true", "--diskonly"},
    {OPTION_SNAPSHOT_ROOT_ONLY, "root_only", "disk_volumes_mode", "\"root\"", "--disk-volumes=root"},
    {OPTION_RESTORE_ROOT_ONLY, "root_only", "restore_disk_volumes_mode", "\"root\"", "--disk-volumes=root"},
    {OPTION_WITHOUT_SNAPSHOTS, "without_snapshots", "source.instance_only", "true", "--instance-only"},
    {OPTION_DISCARD_DATA, "discard_data", "discard_data", "true", "--discard-data"},
    {OPTION_REPLACE_PORT, "replace_port", "replace", "true", "--force"},
    {OPTION_NO_FAILOVER, "no_failover", "no_failover", "true", "--no-failover"},
    {OPTION_NO_BACKUPS, "no_backups", "no_backups", "true", "--no-backups"},
    {OPTION_SAVE_UNTESTED, "save_untested", "force", "true", "--force"},
    {OPTION_FORGET_KEYS, "forget_keys", "force", "true", "--force"},
    {OPTION_IN_PLACE, "in_place", "in_place", "true", "--in-place"},
    {OPTION_KEEP_VOLUMES, "keep_volumes", "keep_volumes", "true", "--keep-volumes"},
    {OPTION_ALLOW_STOP, "allow_stop", "allow_stop", "true", "--allow-stop"},
    {OPTION_IGNORE_CEPH, "ignore_ceph", "ignore_ceph", "true", "--ignore-ceph"},
    {OPTION_REMOVE_BY_FORCE, "remove_by_force", "force", "true", "--force"},
    {OPTION_HOST_IS_OFF, "host_is_off", "host_is_off", "true", "--host-is-off"},
};

/* ---- recording ---- */

/* Two packed messages in a row are one message with the fields of both. What does not fit stays only in the text. */
static void record(struct error *err, const Refusal *part)
{
    if (err->refusal_size + protobuf_c_message_get_packed_size(&part->base) <= sizeof err->refusal) {
        err->refusal_size += (uint16_t)protobuf_c_message_pack(&part->base, err->refusal + err->refusal_size);
    }
}

static char *format_hint(const char *fmt, va_list args, struct arena *arena)
{
    const char *separator = strspn(fmt + (*fmt == '['), " .,:;") > 0 ? "" : "; ";
    char *coded = strchr(fmt, '[') == NULL ? arena_printf(arena, "[%s%s]", separator, fmt)
                                           : arena_printf(arena, "%s%s", separator, fmt);
    for (char *at = coded; (at = strpbrk(at, MARKS)) != NULL;) {
        *at = CODED_MARKS[strchr(MARKS, *at) - MARKS];
    }
    char *hint = arena_alloc(arena, ERROR_TEXT_MAX);
    return vsnprintf(hint, ERROR_TEXT_MAX, coded, args) < ERROR_TEXT_MAX ? hint : "";
}

int error_add_remedy(struct error *err, Remedy remedy, const char *words, const char *fmt, va_list args)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    AUTO(buf_free) struct buf text = {0};
    buf_puts(&text, err->text);
    size_t begin = text.len;
    for (const char *at = format_hint(fmt, args, &arena); *at != '\0'; at++) {
        if (*at == CODED_MARKS[0]) {
            begin = text.len;
        } else if (*at == CODED_MARKS[1]) {
            remedy.advice = arena_strndup(&arena, text.data + begin, text.len - begin);
        } else if (*at == CODED_MARKS[2]) {
            buf_puts(&text, words);
        } else if (*at != CODED_MARKS[3]) {
            buf_add(&text, at, 1);
        }
    }
    /* Half a hint would mislead. */
    if (text.len > strlen(err->text) && text.len < sizeof err->text && utf8_valid(text.data, text.len)) {
        memcpy(err->text, text.data, text.len + 1);
        Refusal part = COVEY__V1__REFUSAL__INIT;
        part.remedies = (Remedy *[]){&remedy};
        part.n_remedies = 1;
        record(err, &part);
    }
    return (int)err->code;
}

int error_offer(struct error *err, unsigned options, const char *fmt, ...)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    Remedy remedy = COVEY__V1__REMEDY__INIT;
    remedy.options = arena_alloc(&arena, countof(option_rows) * sizeof(void *));
    const char *flags = "";
    for (const struct option_row *row = option_rows; row < option_rows + countof(option_rows); row++) {
        if ((options & row->option) != 0) {
            Covey__V1__RequestOption *option = arena_alloc(&arena, sizeof *option);
            covey__v1__request_option__init(option);
            option->name = row->name;
            option->field = row->field;
            option->value = row->value;
            remedy.options[remedy.n_options++] = option;
            flags = arena_printf(&arena, "%s%s%s", flags, str_empty(flags) ? "" : " ", row->flag);
        }
    }
    va_list args;
    va_start(args, fmt);
    error_add_remedy(err, remedy, flags, fmt, args);
    va_end(args);
    return (int)err->code;
}

int error_hint_shell(struct error *err, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    error_add_remedy(err, (Remedy)COVEY__V1__REMEDY__INIT, "", fmt, args);
    va_end(args);
    return (int)err->code;
}

int error_blame(struct error *err, const char *url)
{
    Refusal part = COVEY__V1__REFUSAL__INIT;
    part.culprit_url = (char *)url;
    record(err, &part);
    return (int)err->code;
}

void refusal_set_packed(struct error *err, const void *data, size_t size)
{
    err->refusal_size = size <= sizeof err->refusal ? (uint16_t)size : 0;
    if (err->refusal_size > 0) {
        memcpy(err->refusal, data, size);
    }
}

void refusal_restore(struct error *err, const Refusal *refusal)
{
    Refusal kept = *refusal;
    kept.reason = "";
    err->refusal_size = 0;
    record(err, &kept);
}

/* ---- reading ---- */

static Refusal *unpack(const struct error *err, struct arena *arena)
{
    return err->refusal_size > 0 ? covey__v1__refusal__unpack(&arena->allocator, err->refusal_size, err->refusal)
                                 : NULL;
}

static bool fits_request(const Remedy *remedy, const ProtobufCMessageDescriptor *request, struct arena *arena)
{
    for (size_t i = 0; request != NULL && i < remedy->n_options; i++) {
        const char *path = remedy->options[i]->field;
        const char *first = arena_strndup(arena, path, strcspn(path, "."));
        if (protobuf_c_message_descriptor_get_field_by_name(request, first) == NULL) {
            return false;
        }
    }
    return true;
}

void refusal_narrow(struct error *err, const ProtobufCMessageDescriptor *request, bool is_restricted)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const Refusal *refusal = unpack(err, &arena);
    if (refusal == NULL) {
        return;
    }
    for (size_t i = 0; i < refusal->n_remedies; i++) {
        Remedy *remedy = refusal->remedies[i];
        const Covey__V1__AdvisedAction *action = remedy->action;
        if (!fits_request(remedy, request, &arena)) {
            remedy->n_options = 0;
        }
        if (is_restricted && action != NULL &&
            (str_empty(action->project) || !str_empty(action->member) || !str_empty(action->backup_target))) {
            remedy->action = NULL;
        }
    }
    refusal_restore(err, refusal);
}

Refusal *refusal_of_error(const struct error *err, struct arena *arena)
{
    Refusal *refusal = unpack(err, arena);
    if (refusal == NULL) {
        return NULL;
    }
    refusal->reason = arena_strdup(arena, err->text);
    for (size_t i = 0; i < refusal->n_remedies; i++) {
        const char *advice = refusal->remedies[i]->advice;
        char *at = strstr(refusal->reason, advice);
        if (at != NULL) {
            memmove(at, at + strlen(advice), strlen(at + strlen(advice)) + 1);
        }
    }
    return refusal;
}
