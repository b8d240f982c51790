/* The JSON writer. */
#include "common/json.h"

#include <criterion/criterion.h>
#include <math.h>

Test(json, nested_things_and_awkward_texts)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_text(&j, "a", BYTES("q\"b\\\n\x01 \xc3\xa4 \xff \xed\xa0\x80 \xc3"));
    json_array(&j, "b");
    json_number(&j, NULL, 1);
    json_number(&j, NULL, -0.5);
    json_number(&j, NULL, 1e18);
    json_number(&j, NULL, NAN);
    json_number(&j, NULL, 1234567890123);
    json_fixed(&j, NULL, 12345678.1234, 3);
    json_int(&j, NULL, INT64_MIN);
    json_uint(&j, NULL, UINT64_MAX);
    json_object(&j, NULL);
    json_end_object(&j);
    json_end_array(&j);
    json_bool(&j, "c", true);
    json_end_object(&j);
    json_append_to(&j, &text);
    cr_expect_str_eq(buf_cstr(&text),
                     "{\"a\":\"q\\\"b\\\\\\n\\u0001 \xc3\xa4 \\ufffd \\ufffd\\ufffd\\ufffd \\ufffd\","
                     "\"b\":[1,-0.5,1e+18,null,1234567890123,12345678.123,-9223372036854775808,"
                     "18446744073709551615,{}],\"c\":true}\n");
    buf_done(&text);
}
