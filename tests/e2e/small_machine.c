/* LD_PRELOAD library: the machine reports 16 MB of memory. */
#include <dlfcn.h>
#include <unistd.h>

long sysconf(int name)
{
    static long (*real)(int);
    if (!real)
        real = (long (*)(int))dlsym(RTLD_NEXT, "sysconf");
    return name == _SC_PHYS_PAGES ? (16 << 20) / real(_SC_PAGESIZE) : real(name);
}
