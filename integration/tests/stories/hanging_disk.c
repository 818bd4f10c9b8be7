// Preloaded into fleetd: no flush ends while /run/disk-hangs exists. Unlike with a frozen file
// system, the process can still be killed when a story is interrupted.
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    while (access("/run/disk-hangs", F_OK) == 0)
        usleep(50000);
    return syscall(SYS_fdatasync, fd);
}
