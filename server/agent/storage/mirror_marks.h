/* Records that a replica is an exact mirror of a snapshot on another member, so that its next update can be the
 * difference to that snapshot. The mark holds only under the rule in server/model/unchanged.h, and so not for a clone
 * of the volume, nor after a boot. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_MIRROR_MARKS_H
#define COVEY_SERVER_AGENT_STORAGE_MIRROR_MARKS_H

/* For an unfinished volume whose files are on disk. After a failure, the next update compares all contents. */
void mirror_marks__write(const char *folder, const char *snapshot);
/* Returns the ID of the snapshot, or NULL if a file may have changed since. The caller frees it. */
char *mirror_marks__read(const char *path);

#endif
