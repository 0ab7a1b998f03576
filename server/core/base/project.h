/* Projects as every noun needs them: their names, and where their images, profiles and networks are. Who may see a project is not asked here but by the
 * dispatcher (covey.v1.Scope), and for rows of lists by rpc_sees(). */
#ifndef COVEY_SERVER_BASE_PROJECT_H
#define COVEY_SERVER_BASE_PROJECT_H

#include "daemon.h"

extern const char default_project[]; /* "default" */

/* What a request without a project means. */
const char *project_or_default(const char *project);
/* Its id ("" = default); STATUS_NOT_FOUND `Project not found`. */
int project_id(struct sql *sql, const char *project, int64_t *id, struct error *err);
/* Id of the project whose images, profiles, … it uses: its own, or the default one's when it has the feature ("features.images", …) switched off. */
int project_using(struct sql *sql, const char *project, const char *feature, int64_t *id, struct error *err);
/* The same for an id. */
int64_t project_of_feature(struct sql *sql, int64_t project, const char *feature);
/* What the project says for a key that the server has, too (images.…, backups.…), else what the server says. Reads the
 * database: not for transactions. */
int project_setting(const char *project, const char *key, char *out, size_t size, struct error *err);
/* Inside a transaction: its own value, or NULL. */
char *project_own_setting(struct sql *sql, int64_t project, const char *key, struct arena *arena);
/* Calls `each` for every project that the caller sees and that has images, profiles, … of its own (`feature`), by name, until one fails. */
int project_each(struct sql *sql, const struct caller *caller, const char *feature,
                 int (*each)(struct sql *sql, void *ud, int64_t project, struct error *err), void *ud,
                 struct error *err);
/* PATH, with ?project= behind it unless the project is the default one. */
char *project_url(struct arena *arena, const char *path, const char *project);

#endif
