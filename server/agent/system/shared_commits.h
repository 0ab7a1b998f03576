/* Lets replica updates that run at the same time share the transaction commits of btrfs. A commit rewrites some hundred
 * kilobytes of trees, however small its change is. Nobody waits unless another update is about to commit.
 * Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_SHARED_COMMITS_H
#define COVEY_SERVER_AGENT_SYSTEM_SHARED_COMMITS_H

/* The calling thread receives a replica's stream between these two. */
void shared_commits__enter(void);
void shared_commits__leave(void);

/* Before a step that commits: waits briefly for the other updates, so that they take that step together. Returns at
 * once unless the thread has entered. */
void shared_commits__gather(void);
/* Instead of fsync() of a directory: waits briefly for an update to commit its file system. Returns false if the
 * caller must still sync the directory. */
bool shared_commits__await(int directory);

#endif
