"""The small JSON document of the benchmarks `documents` and `large-documents`."""
import json

ORDER = {"id": 104729, "status": "shipped", "paid": True, "total": 154.75, "coupon": None,
         "customer": {"name": "Example Customer", "email": "customer@example.com", "since": 2019},
         "address": {"street": "12 Example Street", "city": "Springfield", "zip": "12345"},
         "items": [{"sku": "A-1001", "count": 2, "price": 19.99}, {"sku": "B-2002", "count": 1, "price": 114.77}],
         "tags": ["gift", "express"], "note": "Leave the parcel at the side door if nobody is home.", "visits": 7}
SMALL = json.dumps(ORDER, separators=(",", ":"))
