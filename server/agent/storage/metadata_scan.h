/* Finds the metadata that a format without it would leave out. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_METADATA_SCAN_H
#define COVEY_SERVER_AGENT_STORAGE_METADATA_SCAN_H

/* `wanted` has OMITTED_FLAGS or OMITTED_ATTRIBUTES (model/storage/omissions.h), or both. Returns those of them that the
 * files of the volume in the directory `path` have. The volume may be in use. */
unsigned metadata_scan__find(const char *path, unsigned wanted);

#endif
