"""The exceptions."""


class Error(Exception):
    """`code` is the number in TF-nnnn, and `operation` the position of the operation at fault."""

    def __init__(self, message: str, code: int = 0, operation: int | None = None, token: bytes | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.operation = operation
        self.token = token


class RetryableError(Error):
    """Nothing was applied, and a retry may succeed."""


class FailedError(Error):
    """Nothing was applied, and a retry would fail too."""


class UnknownOutcomeError(Error):
    """The write may have been applied. Pass `token` to `Cluster.status`."""
