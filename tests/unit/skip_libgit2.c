/* Criterion starts a process for each test and initializes libgit2 in it, which parses all of the system's CA
 * certificates. That takes longer than most tests, so these definitions replace libgit2's. Criterion needs the library
 * only for the diffs that <criterion/new/assert.h> prints, so tests must not use that header. */

int git_libgit2_init(void);
int git_libgit2_shutdown(void);

int git_libgit2_init(void)
{
    return 1;
}

int git_libgit2_shutdown(void)
{
    return 0;
}
