"""ApiVersions: list the supported APIs, and check that the client reached the right node (KIP-35, KIP-511, KIP-584)."""

import re

from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.security.gateway_tokens import TOKEN_BYTES, Client
from walrusmq.broker.server.handling import EncodedResponse, Outcome, handles
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)

#: We report the ``metadata.version`` of Kafka 4.4. It tells clients that topic ids, KIP-951 and so on are supported.
METADATA_VERSION = "metadata.version"
MIN_METADATA_LEVEL = 7
METADATA_LEVEL = 33

#: Kafka's other features that work here, with their levels. Clients use them to choose protocols.
#: ``kraft.version`` 1 means that voters come and go while the cluster runs (KIP-853).
FEATURES = {"group.version": 1, "kraft.version": 1, "share.version": 2, "transaction.version": 2}

#: Before this version, clients can't read a feature whose lowest level is 0.
FIRST_VERSION_WITH_LEVEL_ZERO = 4
FIRST_VERSION_WITH_SOFTWARE = 3
FIRST_VERSION_WITH_EXPECTATIONS = 5
UNCHECKED_NODE = -1
#: How long a gateway may take to say who its client is.
IDENTIFY_TIMEOUT_MS = 2000
#: A client's software name is truncated to this length. All names that the node recognizes are shorter.
MAX_KEPT_SOFTWARE_LENGTH = 64
#: Most wrappers of librdkafka mention it in their software version. Confluent's Go and .NET clients and ClickHouse
#: don't, so they are recognized by these names.
BUILT_ON_LIBRDKAFKA = ("confluent-kafka", "ClickHouse")
#: librdkafka 2.1 to 2.9 validate a consumer's position at a new leader, and then fail to wake the fetching thread.
_STALLING_LIBRDKAFKA = re.compile(r"v?2\.[1-9]\.")

#: What Kafka accepts as the name or version of a client's software (KIP-511).
_SOFTWARE = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9.-]*[a-zA-Z0-9])?")


def _describe_api(api_key: int) -> ApiVersion:
    api = API_BY_KEY[api_key]
    return ApiVersion(api_key=api_key, min_version=api.advertised_min_version, max_version=api.max_version)


#: Exactly the APIs that have a handler.
OFFERED = [_describe_api(api_key) for api_key in sorted(HANDLER_MODULES)]


@handles(ApiVersionsRequest, needs=NO_PERMISSIONS)
def api_versions(request: ApiVersionsRequest, context: Context) -> Outcome:
    """List each API's versions. Refuse invalid software names, and clients that expect another cluster or node."""
    if context.api_version >= FIRST_VERSION_WITH_SOFTWARE:
        name = request.client_software_name
        version = request.client_software_version
        if not _SOFTWARE.fullmatch(name) or not _SOFTWARE.fullmatch(version):
            return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)

        connection = context.connection
        release = version.rpartition("rdkafka-")[2]
        connection.is_librdkafka = "rdkafka" in name + version or name.startswith(BUILT_ON_LIBRDKAFKA)
        connection.stalls_at_new_leader = connection.is_librdkafka and bool(_STALLING_LIBRDKAFKA.match(release))
        connection.software = name[:MAX_KEPT_SOFTWARE_LENGTH]
        connection.software_version = version[:MAX_KEPT_SOFTWARE_LENGTH]

    if context.api_version >= FIRST_VERSION_WITH_EXPECTATIONS:
        error = _unmet_expectation(request, context)
        if error is not ErrorCode.NONE:
            return ApiVersionsResponse(error_code=error)

    if request.gateway_token and context.only_broker() is None:
        return _authenticate_gateway(request, context)

    responses = context.node.view.encoded_responses
    key = (ApiVersionsRequest, context.api_version)
    return responses.get(key) or responses.keep(key, _encode_response(context))


async def _authenticate_gateway(request: ApiVersionsRequest, context: Context) -> ApiVersionsResponse:
    """Find out which client a gateway has connected for, and give the connection that client's identity.

    If the gateway doesn't confirm its token, the request fails, unless the node has neither authentication nor ACLs.
    """
    connection = context.connection
    client = await _client_of(request.gateway_id, bytes(request.gateway_token), context)
    if client is not None:
        connection.client_host = client.host
        connection.is_from_gateway = True
        connection.admit(client.principal)
    elif context.node.knows_clients:
        connection.report(f"node {request.gateway_id} doesn't confirm that this is a link from its gateway")
        return ApiVersionsResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    return ApiVersionsResponse()


async def _client_of(gateway_id: int, token: bytes, context: Context) -> Client | None:
    node = context.node
    binding = context.connection.channel_binding
    if len(token) != TOKEN_BYTES or gateway_id not in node.image.nodes:
        return None
    if gateway_id == node.me.node_id:
        return node.gateway_tokens.redeem(token, gateway_id, binding)
    from walrusmq.consensus.transport.errors import TransportError
    from walrusmq.protocol.messages.internal.identify_client import IdentifyClientRequest

    try:
        request = IdentifyClientRequest(token=token, binding=binding)
        async with node.gateway_tokens.checks:
            response = await node.cluster.call(gateway_id, request, IDENTIFY_TIMEOUT_MS)
    except TransportError, KafkaError:
        return None
    return Client(response.principal, response.host)


def _encode_response(context: Context) -> EncodedResponse:
    """The encoded response for this version, cached until the cluster's metadata changes."""
    supported = {METADATA_VERSION: (MIN_METADATA_LEVEL, METADATA_LEVEL)}
    finalized = {METADATA_VERSION: METADATA_LEVEL, **FEATURES}
    if context.api_version >= FIRST_VERSION_WITH_LEVEL_ZERO:
        supported |= {name: (0, level) for name, level in FEATURES.items()}

    response = ApiVersionsResponse(
        api_keys=OFFERED,
        supported_features=[
            SupportedFeatureKey(name=name, min_version=least, max_version=most)
            for name, (least, most) in supported.items()
        ],
        finalized_features=[
            FinalizedFeatureKey(name=name, max_version_level=level, min_version_level=level)
            for name, level in finalized.items()
        ],
        finalized_features_epoch=context.node.image.applied_index,
    )
    return EncodedResponse(codec(ApiVersionsResponse, context.api_version).encode(response))


def _unmet_expectation(request: ApiVersionsRequest, context: Context) -> ErrorCode:
    """Check the cluster and node that the client expects. It must give both or neither (KIP-1242)."""
    if request.cluster_id is None and request.node_id == UNCHECKED_NODE:
        return ErrorCode.NONE
    if request.cluster_id is None or request.node_id == UNCHECKED_NODE:
        return ErrorCode.INVALID_REQUEST
    broker = context.only_broker() or context.node.me
    if (request.cluster_id, request.node_id) != (context.node.me.cluster_id, broker.node_id):
        return ErrorCode.REBOOTSTRAP_REQUIRED
    return ErrorCode.NONE
