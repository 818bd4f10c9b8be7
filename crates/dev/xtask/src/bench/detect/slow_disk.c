// Preloaded into fleetd: while /run/slow-disk exists, each call that waits for the disk takes a
// random time of up to MILLISECONDS.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_for_disk(void) {
    if (access("/run/slow-disk", F_OK) == 0)
        usleep(arc4random_uniform(MILLISECONDS * 1000));
}

int fsync(int file) {
    wait_for_disk();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for_disk();
    return syscall(SYS_fdatasync, file);
}

// ext4 writes a file out before it replaces another one.
int rename(const char *from, const char *to) {
    if (strncmp(to, "/run/", 5) != 0)
        wait_for_disk();
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}
