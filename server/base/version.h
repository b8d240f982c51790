/* The version of Redis whose behaviour the server has. Its own, OURO_VERSION, is that of meson.build. */
#pragma once

#include <stdio.h>

#define REDIS_VERSION "7.2.4" /* clients gate features on this */
#define REDIS_VERSION_NUMBER 0x00070204 /* the same, a byte each */

/* "7.2.4" as a number like the one above; -1: that is no version. */
static inline int redis_version_parse(const char *text)
{
    unsigned major, minor, patch;
    int n = 0;
    if (sscanf(text, "%3u.%3u.%3u%n", &major, &minor, &patch, &n) != 3 || text[n] || major > 127 || minor > 255 ||
        patch > 255)
        return -1;
    return (int)(major << 16 | minor << 8 | patch);
}

/* The module that clients are told about with json-enabled. Its version 2.6 introduced the newest of the commands. */
#define JSON_MODULE_NAME    "ReJSON"
#define JSON_MODULE_VERSION 20600
