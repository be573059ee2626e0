"""The project's own fault-injection tools, for tests and benchmarks. They are typed as strictly as the product.

``simulation`` is the deterministic simulator, ``nemesis`` injects faults into real processes, and ``powercut``
simulates power failures. ``slow_disk`` models slow hardware, ``checkers`` verifies results, and ``in_memory`` has test
doubles. Start reading at ``simulation``.
"""
