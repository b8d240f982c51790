/* Parsing replies and errors. */
#include "tools/client/reply.h"

#include <criterion/criterion.h>

#include "common/buf.h"

Test(client_reply, is_complete_only_with_its_last_byte)
{
    static const char text[] = "*4\r\n*2\r\n:-7\r\n*0\r\n$4\r\na\0\r\n\r\n$-1\r\n%1\r\n+name\r\n-ERR no\r\n+next\r\n";
    size_t size = sizeof(text) - 1 - strlen("+next\r\n");
    struct reply_scan scan = { 0 };
    for (size_t n = 0; n < sizeof(text); n++)
        cr_assert_eq(reply_scan(&scan, bytes_of(text, n)), n < size ? RESP_READ_MORE : RESP_READ_TOKEN, "at %zu", n);
    cr_assert_eq(scan.size, size);

    struct reply *r = reply_parse(bytes_of(text, size));
    cr_assert(r->elements == 4 && r->element[0]->elements == 2 && r->len == 0);
    cr_expect_eq(r->element[0]->element[0]->integer, -7);
    cr_expect(r->element[0]->element[1]->type == REPLY_ARRAY && r->element[0]->element[1]->elements == 0);
    cr_expect(r->element[1]->len == 4 && memcmp(r->element[1]->str, "a\0\r\n", 5) == 0);
    cr_expect(r->element[2]->type == REPLY_NULL && !r->element[2]->str);
    cr_expect_eq(reply_field(r->element[3], "name")->type, REPLY_ERROR);
    cr_expect_str_eq(reply_text(r->element[3], "name"), "ERR no");
    reply_free(r);
}

Test(client_reply, survives_deep_nesting_and_bad_input)
{
    struct buf deep = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < 200000; i++)
        (void)buf_append_str(&deep, "*1\r\n");
    (void)buf_append_str(&deep, ":1\r\n");
    struct reply *r = reply_parse(buf_bytes(&deep));
    int depth = 0;
    for (const struct reply *at = r; at->elements; at = at->element[0])
        depth++;
    cr_expect_eq(depth, 200000);
    reply_free(r);
    buf_done(&deep);
    cr_expect_eq(reply_scan(&(struct reply_scan){ 0 }, bytes_of_str("HTTP/1.1 400\r\n")), RESP_READ_ERROR);
    cr_expect_eq(reply_scan(&(struct reply_scan){ 0 }, bytes_of_str("*2147483647\r\n:1\r\n")), RESP_READ_MORE);
}

Test(client_reply, only_the_first_word_is_the_code)
{
    struct fault fault = fault_of_error("host:1", bytes_of_str("ERR unknown command 'NOAUTH'"));
    cr_expect_eq(fault.kind, FAULT_REJECTED);
    cr_expect_str_eq(fault.code, "ERR");
    cr_expect_str_eq(fault.text, "host:1: ERR unknown command 'NOAUTH'");
    cr_expect_eq(fault_of_error("host:1", bytes_of_str("NOPERM")).kind, FAULT_DENIED);
    cr_expect_eq(fault_of_error("host:1", bytes_of_str("ASK 1 host:2")).kind, FAULT_REDIRECTED);
}
