/* RenameMember (spec/cluster.md 9.1): a name is an ordinary column, so one transaction changes it, whether the member is there or not. The name of its server certificate goes
 * with it. Members learn names from the view, the renamed one too (view_install); one that is away learns it when it is back. */
#include "cluster.h"
#include "covey/v1/cluster.rpc.h"

#include "server/core/base/change.h"
#include "server/core/base/stored_names.h"
#include "server/core/events/events.h"
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const Covey__V1__RenameMemberRequest *request = *(const Covey__V1__RenameMemberRequest *const *)ud;
    int64_t id = 0, taken = 0;
    char *fingerprint = NULL;
    int status = sql_get_int(sql, &id, err, "SELECT id FROM nodes WHERE name = ?1 AND state <> 1", "s", request->name);
    if (status == STATUS_NOT_FOUND) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "expected to update one row, not 0");
    }
    status = status == STATUS_OK ? sql_get_int(sql, &taken, err, "SELECT count(*) FROM nodes WHERE name = ?1", "s", request->server_name) : status;
    if (status == STATUS_OK && taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Conflict");
    }
    status = status == STATUS_OK ? stored_names_follow(sql, "nodes", id, request->server_name, err) : status;
    status = status == STATUS_OK ? sql_exec(sql, err, "UPDATE nodes SET name = ?2 WHERE id = ?1", "is", id, request->server_name) : status;
    status = status == STATUS_OK ? sql_get_text(sql, &fingerprint, err, "SELECT fingerprint FROM nodes WHERE id = ?1", "i", id) : status;
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "UPDATE certificates SET name = ?2 WHERE type = 2 AND fingerprint = ?1", "ss", fingerprint, request->server_name);
    }
    free(fingerprint);
    return status;
}

static void renamed(struct rpc_call *call, const void *work, const struct buf *result)
{
    const Covey__V1__RenameMemberRequest *request = *(const Covey__V1__RenameMemberRequest *const *)work;
    char source[128];
    snprintf(source, sizeof source, "/1.0/cluster/members/%s", request->server_name);
    json_t *context = json_pack("{s:s}", "old_name", request->name);
    char *text = json_dumps(context, JSON_COMPACT);
    events_lifecycle("cluster-member-renamed", source, "default", rpc_caller(call), text, NULL);
    free(text);
    json_decref(context);
}

int member_rename(struct rpc_call *call, const Covey__V1__RenameMemberRequest *request, Covey__V1__Empty **response,
                  struct error *err, void *ud)
{
    static const struct change_kind renaming = {.step = "rename", .write = rename_write, .tell = renamed, .then = view_propagated, .then_blocks = true};
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Server is not clustered");
    }
    if (member_name_check(request->server_name, err) != STATUS_OK) {
        return err->code;
    }
    return change_start(call, &renaming, &request, sizeof request, err);
}
