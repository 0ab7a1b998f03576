/* See provide.h. */
#include "provide.h"

#include "holders.h"

#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/model/instances/oci_rules.h"

struct image_need {
    struct op *op;
    const char *project, *fingerprint;
    uint64_t member;
    struct holders holders;
    const Covey__V1__ImageUpdateSource *source; /* NULL if the file cannot be downloaded again */
};

static int read_source(struct sql *sql, void *ud, struct error *err)
{
    struct image_need *need = ud;
    int64_t project = 0, id = 0;
    Covey__V1__Image *image = NULL;
    if (project_using(sql, need->project, "features.images", &project, err) != STATUS_OK ||
        image_row_find(sql, project, need->fingerprint, false, &id, err) != STATUS_OK ||
        image_load(sql, id, need->project, &image, op_arena(need->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A registry does not know the fingerprint, which is that of the file that covey has built from the layers. */
    const bool by_fingerprint = image->update_source != NULL && !str_eq(image->update_source->protocol, OCI_PROTOCOL);
    need->source = by_fingerprint ? image->update_source : NULL;
    return STATUS_OK;
}

/* `download` is the error of the attempt to download the file again, or NULL. */
static int refuse_unavailable(const struct image_need *need, const char *download, struct error *err)
{
    struct buf offline = {0};
    const struct view *view = view_get();
    for (size_t i = 0; i < need->holders.count; i++) {
        const Covey__Internal__V1__ViewMember *holder = view_member_by_id(view, need->holders.members[i]);
        if (holder != NULL && !member_connected(holder->id)) {
            buf_printf(&offline, "%s%s", offline.len > 0 ? " or " : "", holder->name);
        }
    }
    view_unref(view);
    error_set(err, STATUS_FAILED_PRECONDITION, IMAGE_UNAVAILABLE "%s%s",
              download != NULL ? ", and downloading it again failed: " : "", download != NULL ? download : "");
    if (offline.len > 0) {
        error_hint(err, "start the member %s, which stores the image, or import the same file again", offline.data);
    } else {
        error_hint(err, "its file is missing, so delete the image and import it again");
    }
    buf_free(&offline);
    return (int)err->code;
}

static int download_again(struct image_need *need, struct error *err)
{
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_source, need, NULL, err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        return status;
    }
    if (need->source == NULL) {
        return refuse_unavailable(need, NULL, err);
    }
    Covey__V1__ImageSource source = COVEY__V1__IMAGE_SOURCE__INIT;
    source.type = "image";
    source.image_type = need->source->image_type;
    source.server = need->source->server;
    source.protocol = need->source->protocol;
    source.certificate = need->source->certificate;
    source.fingerprint = (char *)need->fingerprint; /* the alias may have moved on */
    const struct image_wish wish = {
        .project = need->project, .source = &source, .member = need->member, .cached = true, .step = "again"};
    struct error failure = ERROR_INIT;
    char fingerprint[65];
    if (image_bring(need->op, &wish, fingerprint, &failure) == STATUS_OK) {
        return image_holders_read(need->fingerprint, &need->holders, err);
    }
    if (failure.not_leader || failure.code == STATUS_CANCELLED) {
        *err = failure;
        return (int)err->code;
    }
    return refuse_unavailable(need, failure.text, err);
}

static int copy_from_holders(const struct image_need *need, struct error *err)
{
    /* Only a definite answer counts here. The caller's next step reports a member that does not answer. */
    if (image_holds(&need->holders, need->member) &&
        image_file_check(need->fingerprint, need->member, ERROR_IGNORED) != STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (image_file_copy(need->op, &need->holders, need->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct error failure = ERROR_INIT;
    const int status = image_hold(need->fingerprint, need->member, &failure);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) { /* the file also serves if the image was just deleted */
        return STATUS_OK;
    }
    *err = failure;
    return status;
}

int image_provide(struct op *op, const char *project, const char *fingerprint, uint64_t member, struct error *err)
{
    struct image_need need = {.op = op, .project = project, .fingerprint = fingerprint, .member = member};
    struct error failure = ERROR_INIT;
    bool available = false;
    if (image_holders_read(fingerprint, &need.holders, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (copy_from_holders(&need, &failure) == STATUS_OK) {
        return STATUS_OK;
    }
    if (!failure.not_leader && image_is_available(fingerprint, &available, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (failure.not_leader || failure.code == STATUS_CANCELLED || available) { /* a download would not help */
        *err = failure;
        return (int)err->code;
    }
    if (download_again(&need, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_from_holders(&need, err);
}
