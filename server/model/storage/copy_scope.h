/* How much of a volume a stream of changes copies. The daemon passes these numbers to covey-archive. */
#ifndef COVEY_SERVER_MODEL_COPY_SCOPE_H
#define COVEY_SERVER_MODEL_COPY_SCOPE_H

enum copy_scope {
    COPY_MAPPED,     /* the files as the container sees them; the copy keeps its own UID/GID map */
    COPY_MIRROR,     /* the files with the host's IDs, and the record of their map */
    COPY_MIRROR_ALL, /* also all other marker files, as in a stream of the pool's driver */
};

#define COPY_SEGMENT_PREFIX "changes." /* after VOLUME_MARKS: the files in which covey-archive records changes */

#endif
