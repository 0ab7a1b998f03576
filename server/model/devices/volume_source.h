/* The source of a disk that attaches a custom volume: VOLUME or VOLUME/SUBPATH. Pure; any thread. */
#ifndef COVEY_SERVER_MODEL_VOLUME_SOURCE_H
#define COVEY_SERVER_MODEL_VOLUME_SOURCE_H

/* Whether `source`, which may be NULL, names this volume. */
bool volume_source_names(const char *source, const char *volume);
/* The same in SQL, for two expressions. */
#define SQL_SOURCE_NAMES(source, volume)                                                                               \
    "(" source " >= " volume " AND " source " < " volume " || '0' AND substr(" source ", length(" volume               \
    ") + 1, 1) IN ('', '/'))"
/* Returns what follows the volume's name, with its slash, or "". */
const char *volume_source_subpath(const char *source);

#endif
